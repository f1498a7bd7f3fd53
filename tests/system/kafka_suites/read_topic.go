// Prints the offsets of partition 0 up to its end, or the first error: read_topic BROKERS TOPIC.
package main

import (
	"fmt"
	"log"
	"os"
	"strings"

	"github.com/IBM/sarama"
)

func main() {
	config := sarama.NewConfig()
	config.Consumer.Return.Errors = true
	consumer, err := sarama.NewConsumer(strings.Split(os.Args[1], ","), config)
	if err != nil {
		log.Fatal(err)
	}
	partition, err := consumer.ConsumePartition(os.Args[2], 0, sarama.OffsetOldest)
	if err != nil {
		log.Fatal(err)
	}
	for {
		select {
		case err := <-partition.Errors():
			log.Fatal(err)
		case message := <-partition.Messages():
			fmt.Println(message.Offset)
			if message.Offset+1 == partition.HighWaterMarkOffset() {
				return
			}
		}
	}
}
