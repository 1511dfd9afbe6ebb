package main

import (
	"context"
	"fmt"
	"os/signal"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// member reads as a member of a classic group until SIGTERM, and prints a line a record, before it
// is committed.
func member(bootstrap, topic, group, protocol, sessionSeconds string) error {
	session, err := time.ParseDuration(sessionSeconds + "s")
	if err != nil {
		return err
	}
	balancer := kgo.GroupBalancer(kgo.RangeBalancer())
	if protocol == "cooperative-sticky" {
		balancer = kgo.CooperativeStickyBalancer()
	}
	client, err := kgo.NewClient(options(
		bootstrap,
		kgo.ConsumerGroup(group),
		kgo.ConsumeTopics(topic),
		kgo.Balancers(balancer),
		kgo.SessionTimeout(session),
		kgo.HeartbeatInterval(time.Second),
		kgo.DisableAutoCommit(),
		kgo.BlockRebalanceOnPoll(),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
	)...)
	if err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	for ctx.Err() == nil {
		fetches := client.PollRecords(ctx, 50)
		reportFetches(fetches)
		for _, record := range fetches.Records() {
			fmt.Println(string(record.Value))
			// If this fails, another member reads the record again, or the commit below covers it.
			report(client.CommitRecords(context.Background(), record))
		}
		report(client.CommitUncommittedOffsets(context.Background()))
		client.AllowRebalance()
	}
	client.CloseAllowingRebalance()
	return nil
}
