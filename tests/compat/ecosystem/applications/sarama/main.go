// The steps of client_libraries.py with Sarama.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/IBM/sarama"
	"github.com/xdg-go/scram"
)

var step, name = os.Args[1], os.Args[2]
var brokers = strings.Split(os.Getenv("BOOTSTRAP"), ",")

func main() {
	sarama.Logger = log.Default()
	steps := map[string]func(*sarama.Config){"create": create, "produce": produce, "consume": consume, "transact": transact}
	steps[step](settings())
}

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func isStopped() bool {
	_, err := os.Stat(step + ".stop")
	return err == nil
}

// scramLogin supplies SCRAM, which Sarama leaves to the application.
type scramLogin struct{ *scram.ClientConversation }

func (login *scramLogin) Begin(user, password, authorizationID string) error {
	login.ClientConversation = must(scram.SHA512.NewClient(user, password, authorizationID)).NewConversation()
	return nil
}

func settings() *sarama.Config {
	config := sarama.NewConfig()
	config.Net.TLS.Enable = true
	config.Net.TLS.Config = &tls.Config{RootCAs: x509.NewCertPool()}
	config.Net.TLS.Config.RootCAs.AppendCertsFromPEM(must(os.ReadFile(os.Getenv("AUTHORITY"))))
	config.Net.SASL.Enable = true
	config.Net.SASL.Mechanism = sarama.SASLTypeSCRAMSHA512
	config.Net.SASL.User = name
	config.Net.SASL.Password = os.Getenv("PASSWORD")
	config.Net.SASL.SCRAMClientGeneratorFunc = func() sarama.SCRAMClient { return &scramLogin{} }
	return config
}

func newProducer(config *sarama.Config) sarama.SyncProducer {
	config.Net.MaxOpenRequests = 1
	config.Producer.Idempotent = true
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Producer.Compression = sarama.CompressionZSTD
	config.Producer.Return.Successes = true
	// The default of three retries, 100 ms apart, can end before an election does.
	config.Producer.Retry.Max = 300
	return must(sarama.NewSyncProducer(brokers, config))
}

func sendTen(producer sarama.SyncProducer, prefix string, first int) {
	var messages []*sarama.ProducerMessage
	for index := range 10 {
		value := fmt.Sprint(prefix, first+index)
		messages = append(messages, &sarama.ProducerMessage{
			Topic:   name,
			Key:     sarama.StringEncoder(value[len(value)-1:]),
			Value:   sarama.StringEncoder(value),
			Headers: []sarama.RecordHeader{{Key: []byte("echo"), Value: []byte(strings.Repeat(value, 20))}},
		})
	}
	check(producer.SendMessages(messages))
}

func create(config *sarama.Config) {
	admin := must(sarama.NewClusterAdmin(brokers, config))
	check(admin.CreateTopic(name, &sarama.TopicDetail{NumPartitions: 3, ReplicationFactor: 3}, false))
	check(admin.Close())
}

func produce(config *sarama.Config) {
	producer := newProducer(config)
	for count := 0; !isStopped(); count += 10 {
		sendTen(producer, "", count)
		fmt.Println("acknowledged", count+10)
		time.Sleep(20 * time.Millisecond)
	}
	check(producer.Close())
}

// printer prints each record of a group's member, and marks it for the next commit.
type printer struct{}

func (printer) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (printer) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (printer) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for message := range claim.Messages() {
		fmt.Printf("record %s %s %s\n", message.Key, message.Headers[0].Value, message.Value)
		session.MarkMessage(message, "")
	}
	return nil
}

func consume(config *sarama.Config) {
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.Consumer.IsolationLevel = sarama.ReadCommitted
	group := must(sarama.NewConsumerGroup(brokers, name, config))

	running, stop := context.WithCancel(context.Background())
	go func() {
		for !isStopped() {
			time.Sleep(100 * time.Millisecond)
		}
		stop()
	}()

	// Consume returns at each rebalance, and when the coordinator is lost.
	for running.Err() == nil {
		if err := group.Consume(running, []string{name}, printer{}); err != nil {
			log.Print(err)
			time.Sleep(time.Second)
		}
	}
	check(group.Close())
}

func transact(config *sarama.Config) {
	config.Producer.Transaction.ID = name
	producer := newProducer(config)

	for _, label := range []string{"first", "aborted", "last"} {
		check(producer.BeginTxn())
		sendTen(producer, label+"-", 0)
		if label == "aborted" {
			check(producer.AbortTxn())
		} else {
			check(producer.CommitTxn())
		}
	}
	check(producer.Close())
}
