package main

import (
	"crypto/tls"
	"crypto/x509"
	"log"
	"os"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

// options adds the brokers to a client's own options. If KCAT_CONFIG names a file, it also adds
// TLS and SCRAM, with the authority and the user of that file, and its limit for fetches.
func options(bootstrap string, own ...kgo.Opt) []kgo.Opt {
	all := append(own, kgo.SeedBrokers(strings.Split(bootstrap, ",")...))
	path := os.Getenv("KCAT_CONFIG")
	if path == "" {
		return all
	}
	settings := map[string]string{}
	for _, line := range strings.Split(string(read(path)), "\n") {
		key, value, _ := strings.Cut(line, "=")
		settings[key] = value
	}
	if limit, err := strconv.ParseInt(settings["max.partition.fetch.bytes"], 10, 32); err == nil {
		all = append(all, kgo.FetchMaxPartitionBytes(int32(limit)))
	}
	authorities := x509.NewCertPool()
	authorities.AppendCertsFromPEM(read(settings["ssl.ca.location"]))
	user := scram.Auth{User: settings["sasl.username"], Pass: settings["sasl.password"]}
	mechanism := user.AsSha256Mechanism()
	if settings["sasl.mechanism"] == "SCRAM-SHA-512" {
		mechanism = user.AsSha512Mechanism()
	}
	return append(all, kgo.DialTLSConfig(&tls.Config{RootCAs: authorities}), kgo.SASL(mechanism))
}

func read(path string) []byte {
	bytes, err := os.ReadFile(path)
	if err != nil {
		log.Fatal(err)
	}
	return bytes
}
