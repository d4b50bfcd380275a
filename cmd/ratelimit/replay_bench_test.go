package main

import (
	"bufio"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"time"
)

var replayLines = flag.Int("replay-lines", 10_000_000, "the size of the log of BenchmarkReplay")

// istioLine has all fields of Istio's JSON format.
const istioLine = `{"authority":"shop.example.com","bytes_received":0,"bytes_sent":512,` +
	`"connection_termination_details":null,"downstream_local_address":"10.0.0.2:8080",` +
	`"downstream_remote_address":"%[1]s:41234","duration":%[2]d,"method":"GET","path":"/api/items/%[3]d",` +
	`"protocol":"HTTP/1.1","request_id":"6f1c1c1e-8d5b-4b57-9d0e-%012[3]d","requested_server_name":null,` +
	`"response_code":200,"response_code_details":"via_upstream","response_flags":"-","route_name":"default",` +
	`"start_time":"%[4]s","upstream_cluster":"outbound|80||shop.default.svc.cluster.local",` +
	`"upstream_host":"10.0.0.5:8080","upstream_local_address":"10.0.0.2:53412","upstream_service_time":"11",` +
	`"upstream_transport_failure_reason":null,"user_agent":"curl/8.5.0","x_forwarded_for":"%[1]s"}` + "\n"

// BenchmarkReplay reports the peak memory of a replay, and its CPU time per line as a ratio to that
// of a tenth of the log. docs/reference/replay.md has the results.
func BenchmarkReplay(b *testing.B) {
	dir := b.TempDir()
	policies, log := filepath.Join(dir, "policies.yaml"), filepath.Join(dir, "access.log")
	if err := os.WriteFile(policies, []byte("{domain: d, policies: [{endpoint_id: api, match: {path_prefix: /api}, "+
		"per: {client: client_address}, sliding_window: {limit: 100, window: 1h}, fail_mode: fail_open}]}"), 0o600); err != nil {
		b.Fatal(err)
	}
	writeIstioLog(b, log, *replayLines/10)
	tenth := measure(b, os.Args[0], "replay", "--policies", policies, log)
	writeIstioLog(b, log, *replayLines)
	whole := measure(b, os.Args[0], "replay", "--policies", policies, log)
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(whole.cpuSeconds, "CPU-s")
	b.ReportMetric(whole.mebibytes, "peak-MiB")
	b.ReportMetric(whole.cpuSeconds/tenth.cpuSeconds/10, "growth")
}

// writeIstioLog writes 125 requests per second of 100,000 addresses, in the order of their ends. Every tenth request
// comes from one of 100 busy addresses.
func writeIstioLog(b *testing.B, path string, lines int) {
	file, err := os.Create(path)
	if err != nil {
		b.Fatal(err)
	}
	out, random := bufio.NewWriterSize(file, 1<<20), rand.New(rand.NewPCG(1, 1))
	for i := range lines {
		key, milliseconds := random.IntN(100_000), random.IntN(500)
		if i%10 == 0 {
			key %= 100
		}
		start := time.UnixMilli(1_780_000_000_000 + int64(8*i-milliseconds)).UTC()
		fmt.Fprintf(out, istioLine, fmt.Sprintf("11.%d.%d.%d", key>>16, key>>8&255, key&255), milliseconds, i,
			start.Format("2006-01-02T15:04:05.000Z"))
	}
	if err := errors.Join(out.Flush(), file.Close()); err != nil {
		b.Fatal(err)
	}
}
