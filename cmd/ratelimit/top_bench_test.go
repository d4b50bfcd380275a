package main

import (
	"flag"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/test/lib/kit"
)

var topAgainst = flag.String("top-against", "", "another binary, with which BenchmarkTop_AMillionNames compares this one")

// BenchmarkTop_AMillionNames names one client out of 26 MB of CSV. The console reads the file with the same code.
func BenchmarkTop_AMillionNames(b *testing.B) {
	var names strings.Builder
	for i := range 1_000_000 {
		fmt.Fprintf(&names, "t-%07d,Company %07d\n", i, i)
	}
	file := kit.TempFile(b, "names.csv", "tenant,name\n"+names.String())
	for _, count := range []int{1, 4} {
		b.Run(fmt.Sprint(count, "_policies"), func(b *testing.B) {
			text := "domain: d\npolicies:\n"
			for i := range count {
				text += fmt.Sprintf("- {endpoint_id: p%d, per: {tenant: {header: x-tenant}}, %s}\n", i, inlineDaily)
			}
			policies, api := kit.TempFile(b, "policies.yaml", text), kit.Address(b)
			service := kit.Service(b, kit.Address(b), policies, kit.Redis(b), "--top", "--http", api)
			reply, err := http.Post("http://"+api+"/v1/check", "application/json", //nolint:noctx // It ends with the service.
				strings.NewReader(`{"domain": "d", "request": {"method": "GET", "url": "/", "headers": {"x-tenant": "t-0765432"}}}`))
			kit.Check(b, err)
			kit.Check(b, reply.Body.Close())
			top := func(binary string) measurement {
				m := measure(b, binary, "top", "--policies", policies, "--names", file, service.Admin)
				if strings.Count(m.out, "Company 0765432") != count {
					b.Fatal(m.out)
				}
				return m
			}
			this := top(kit.Binary(b))
			b.ReportMetric(0, "ns/op")
			b.ReportMetric(this.cpuSeconds, "cpu-s")
			b.ReportMetric(this.mebibytes, "peak-MiB")
			if *topAgainst != "" {
				other := top(*topAgainst)
				b.ReportMetric(this.cpuSeconds/other.cpuSeconds, "cpu-ratio")
				b.ReportMetric(this.mebibytes/other.mebibytes, "memory-ratio")
			}
		})
	}
}
