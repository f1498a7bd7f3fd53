// A producer and a consumer for a topic with one partition. docs/how-to/languages.md says how to build it.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"time"

	pb "quorumlog/recordspb"
)

const usage = "usage: orders HOST:PORT,... produce TOPIC VALUE... | orders HOST:PORT,... consume TOPIC OFFSET"

// produce stores the values once. The producer's next request would have the sequence 2.
func produce(ctx context.Context, client pb.RecordsClient, topic string, values []string) {
	opened := must(client.Produce(ctx, &pb.ProduceRecordsRequest{OpenProducer: true}))
	request := &pb.ProduceRecordsRequest{Topic: topic, ProducerId: opened.ProducerId, Sequence: 1}
	for _, value := range values {
		request.Records = append(request.Records, &pb.Record{Value: []byte(value)})
	}
	fmt.Println("appended at offset", must(client.Produce(ctx, request)).Positions[0].Offset)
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
