// Produces and consumes with sarama: scenario BROKERS TOPIC KAFKA-VERSION.
// It prints "fault" halfway, and continues after a line on stdin.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/IBM/sarama"
)

const count = 200

func must[T any](value T, err error) T {
	if err != nil {
		log.Panic(err)
	}
	return value
}

type member struct {
	values chan string
	joins  int
}

func (m *member) Setup(sarama.ConsumerGroupSession) error   { m.joins++; return nil }
func (m *member) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (m *member) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for message := range claim.Messages() {
		session.MarkMessage(message, "")
		m.values <- string(message.Value)
	}
	return nil
}

func main() {
	brokers, topic := strings.Split(os.Args[1], ","), os.Args[2]
	config := sarama.NewConfig()
	config.Version = must(sarama.ParseKafkaVersion(os.Args[3]))
	config.Producer.Return.Successes = true
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Producer.Compression = sarama.CompressionSnappy
	config.Producer.Retry.Max = 50
	config.Consumer.Offsets.Initial = sarama.OffsetOldest

	admin := must(sarama.NewClusterAdmin(brokers, config))
	must(0, admin.CreateTopic(topic, &sarama.TopicDetail{NumPartitions: 3, ReplicationFactor: 3}, false))
	must(admin.ListTopics())

	group := must(sarama.NewConsumerGroup(brokers, topic, config))
	reader := &member{values: make(chan string, 10*count)}
	running, stop := context.WithCancel(context.Background())
	go func() {
		for running.Err() == nil {
			if group.Consume(running, []string{topic}, reader) != nil {
				time.Sleep(100 * time.Millisecond)
			}
		}
	}()

	producer, seen := must(sarama.NewSyncProducer(brokers, config)), map[string]bool{}
	for number := 0; number < count; number++ {
		if number == count/2 {
			seen[<-reader.values] = true
			fmt.Println("fault")
			must(bufio.NewReader(os.Stdin).ReadString('\n'))
		}
		value := sarama.StringEncoder(fmt.Sprint(number))
		_, _, err := producer.SendMessage(&sarama.ProducerMessage{Topic: topic, Key: value, Value: value})
		must(0, err)
	}
	for len(seen) < count {
		seen[<-reader.values] = true
	}
	stop()
	must(0, group.Close())
	fmt.Println(len(seen), "records")
}
