package dropin

import (
	"cmp"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"

	ratelimitv3 "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/honestlimit/ratelimit/pkg/policy"
)

// maxBody is the size of the largest request of /json.
const maxBody = 1 << 20

// JSON answers /json. It decides a RateLimitRequest in the JSON form of protobuf, for clients that do not speak gRPC.
func JSON(service ratelimitv3.RateLimitServiceServer) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		request := &ratelimitv3.RateLimitRequest{}
		body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxBody))
		if err == nil {
			err = protojson.Unmarshal(body, request)
		}
		var response *ratelimitv3.RateLimitResponse
		if err == nil {
			response, err = service.ShouldRateLimit(r.Context(), request)
		}
		if err == nil {
			body, err = protojson.Marshal(response)
		}
		if err != nil {
			http.Error(w, http.StatusText(http.StatusBadRequest), http.StatusBadRequest)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		if response.GetOverallCode() == ratelimitv3.RateLimitResponse_OVER_LIMIT {
			w.WriteHeader(http.StatusTooManyRequests)
		}
		_, _ = w.Write(body) // a client that hung up needs no answer
	}
}

// Rules lists the limits in force, one a line, as /rlconfig does.
func Rules(set *policy.Set) string {
	var lines []string
	for _, name := range set.Domains() {
		for _, p := range set.Domain(name).Policies() {
			if p.Kind() == policy.Admitting {
				continue
			}
			unit := "SECOND"
			for name, seconds := range unitSeconds {
				if int64(p.Limits[0].Window().Seconds()) == seconds {
					unit = strings.ToUpper(name)
				}
			}
			lines = append(lines, fmt.Sprintf("%s: unit=%s requests_per_unit=%d, shadow_mode: %t, quota_mode: %t\n",
				cmp.Or(p.Endpoint.Alias, p.Endpoint.ID), unit, p.Limits[0].Tokens(), p.Shadow, p.Quota))
		}
	}
	slices.Sort(lines)
	return strings.Join(lines, "")
}
