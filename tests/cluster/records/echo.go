// Writes each line of its input as a record, and prints what it reads back. It is built with examples/go/connect.go.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"

	pb "quorumlog/recordspb"
)

func must[T any](result T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return result
}

func main() {
	ctx, client, topic := context.Background(), must(connect(os.Args[1])), os.Args[2]
	opened := must(client.Produce(ctx, &pb.ProduceRecordsRequest{OpenProducer: true}))
	request := &pb.ProduceRecordsRequest{Topic: topic, ProducerId: opened.ProducerId}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		request.Sequence++
		request.Records = []*pb.Record{{Value: lines.Bytes()}}
		position := must(client.Produce(ctx, request)).Positions[0]
		fmt.Println("stored")
		start := &pb.ConsumeRecordsRequest_Offset{Offset: position.Offset}
		read := &pb.ConsumeRecordsRequest{Topic: topic, Partition: &position.Partition, Start: start, MaxRecords: 1}
		fmt.Printf("%s\n", must(client.Consume(ctx, read)).Records[0].Value)
	}
}
