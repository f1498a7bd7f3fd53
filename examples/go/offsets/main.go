// Creates a topic, and commits a group's offset in it: see docs/use/languages.md.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "quorumlog/servicepb"
)

func must[T any](result T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return result
}

func main() {
	if len(os.Args) != 5 {
		log.Fatal("usage: offsets HOST:PORT TOPIC GROUP OFFSET")
	}
	topic, group, offset := os.Args[2], os.Args[3], must(strconv.ParseUint(os.Args[4], 10, 64))
	channel := must(grpc.Dial(os.Args[1], grpc.WithInsecure(),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(20<<20))))
	defer channel.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()

	_, err := pb.NewTopicsClient(channel).CreateTopic(ctx, &pb.CreateTopicRequest{Name: topic, Partitions: 1})
	if err != nil && status.Code(err) != codes.AlreadyExists {
		log.Fatal(err)
	}

	groups := pb.NewGroupsClient(channel)
	offsets := []*pb.GroupOffset{{Topic: topic, Partition: 0, Offset: offset}}
	commit := must(groups.CommitOffsets(ctx, &pb.CommitOffsetsRequest{Group: group, Offsets: offsets}))
	// With the token, even a node that lags shows the commit.
	described := must(groups.DescribeGroup(ctx, &pb.DescribeGroupRequest{Group: group, After: [][]byte{commit.Token}}))
	for _, each := range described.Partitions {
		fmt.Printf("%s/%d resumes at offset %d\n", each.Topic, each.Partition, each.GetOffset())
	}
}
