package main

import (
	"context"
	_ "embed"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	_ "google.golang.org/grpc/health" // enables the health check of the service config
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"
	"google.golang.org/grpc/status"

	pb "quorumlog/recordspb"
)

//go:embed records_service_config.json
var serviceConfig string

// connect opens one channel to all nodes. grpc-go 1.63 and later prefer grpc.NewClient.
func connect(servers string) (pb.RecordsClient, error) {
	var state resolver.State
	for _, server := range strings.Split(servers, ",") {
		state.Addresses = append(state.Addresses, resolver.Address{Addr: server})
	}
	nodes := manual.NewBuilderWithScheme("nodes")
	nodes.InitialState(state)
	channel, err := grpc.Dial("nodes:///quorumlog", grpc.WithInsecure(), grpc.WithResolvers(nodes),
		grpc.WithDefaultServiceConfig(serviceConfig), grpc.WithUnaryInterceptor(retry),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(20<<20)), // a record can exceed the default of 4 MiB
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 2 * time.Second}))
	return pb.NewRecordsClient(channel), err
}

var retriable = map[codes.Code]bool{codes.Unavailable: true, codes.DeadlineExceeded: true, codes.ResourceExhausted: true}

// retry repeats a call until its context ends. Each attempt has a timeout, to leave a frozen node before keepalive does.
func retry(ctx context.Context, method string, request, response any, channel *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
	if write, ok := request.(*pb.ProduceRecordsRequest); ok && len(write.ProducerId) == 0 && !write.OpenProducer {
		return invoke(ctx, method, request, response, channel, options...) // a retry could store it twice
	}
	for timeout := time.Second; ; timeout += timeout / 4 {
		attempt, cancel := context.WithTimeout(ctx, timeout)
		err := invoke(attempt, method, request, response, channel, options...)
		cancel()
		if ctx.Err() != nil || !retriable[status.Code(err)] {
			return err
		}
		time.Sleep(timeout / 20)
	}
}
