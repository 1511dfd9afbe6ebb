package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// report tells the checks of an error that an application gets, as python/errors.py says.
func report(err error) {
	if err == nil || errors.Is(err, context.Canceled) {
		return
	}
	var told *kerr.Error
	var lost *net.OpError
	name := fmt.Sprintf("%T", err)
	switch {
	case errors.As(err, &told):
		name = told.Message
	case errors.As(err, &lost), errors.Is(err, io.EOF):
		name = "net.OpError"
	}
	fmt.Fprintln(os.Stderr, "error", name, err)
}

func reportFetches(fetches kgo.Fetches) {
	fetches.EachError(func(_ string, _ int32, err error) { report(err) })
}
