// A producer and a consumer for a topic with one partition. docs/use/languages.md says how to build it.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"strconv"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/status"

	pb "quorumlog/recordspb"
)

const usage = "usage: orders HOST:PORT,... produce TOPIC VALUE... | orders HOST:PORT,... consume TOPIC OFFSET"

// produce stores each value once, and resumes its stream if that breaks.
func produce(ctx context.Context, client pb.RecordsClient, topic string, values []string) {
	producer := must(client.Produce(ctx, &pb.ProduceRecordsRequest{OpenProducer: true})).ProducerId
	requests := make([]*pb.ProduceRecordsRequest, len(values))
	for i, value := range values {
		requests[i] = &pb.ProduceRecordsRequest{Topic: topic, Records: []*pb.Record{{Value: []byte(value)}},
			ProducerId: producer, Sequence: uint32(i + 1), Pipelined: true}
	}
	for stored := 0; stored < len(requests); {
		answered, err := stream(ctx, client, requests[stored:])
		stored += answered
		if info := errorInfo(err); info.GetReason() == "OUT_OF_SEQUENCE" {
			stored = must(strconv.Atoi(info.Metadata["expected"])) - 1 // a broken stream has stored more than it reported
		} else if retriable[status.Code(err)] && ctx.Err() == nil {
			time.Sleep(200 * time.Millisecond)
		} else if err != nil {
			log.Fatal(err)
		}
	}
}

// stream sends the requests without waiting for their responses, and returns how many got one.
func stream(ctx context.Context, client pb.RecordsClient, requests []*pb.ProduceRecordsRequest) (int, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	call, err := client.ProduceStream(ctx)
	if err != nil {
		return 0, err
	}
	go func() {
		for _, request := range requests {
			if call.Send(request) != nil {
				return // Recv reports why
			}
		}
		call.CloseSend()
	}()
	for answered := 0; ; answered++ {
		response, err := call.Recv()
		if err == io.EOF {
			return answered, nil
		} else if err != nil {
			return answered, err
		}
		fmt.Println("appended at offset", response.Positions[0].Offset)
	}
}

// errorInfo returns the reason and metadata that a node has sent with an error, or nil.
func errorInfo(err error) *errdetails.ErrorInfo {
	for _, detail := range status.Convert(err).Details() {
		if info, ok := detail.(*errdetails.ErrorInfo); ok {
			return info
		}
	}
	return nil
}

// consume prints the records from an offset to the end.
func consume(ctx context.Context, client pb.RecordsClient, topic string, offset uint64) {
	for {
		start := &pb.ConsumeRecordsRequest_Offset{Offset: offset}
		response := must(client.Consume(ctx, &pb.ConsumeRecordsRequest{Topic: topic, Start: start}))
		for _, record := range response.Records {
			if record.Value == nil {
				record.Value = []byte("(null)")
			}
			fmt.Printf("%d %s\n", record.Offset, record.Value)
		}
		if offset = response.NextOffset; offset >= response.EndOffset {
			return
		}
	}
}

func must[T any](result T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return result
}

func main() {
	log.SetFlags(0)
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	switch args := os.Args; {
	case len(args) >= 5 && args[2] == "produce":
		produce(ctx, must(connect(args[1])), args[3], args[4:])
	case len(args) == 5 && args[2] == "consume":
		consume(ctx, must(connect(args[1])), args[3], must(strconv.ParseUint(args[4], 10, 64)))
	default:
		log.Fatal(usage)
	}
}
