package match

import "testing"

func TestIsFullResponse_LeavesOutErrorsAndCanceledStreams(t *testing.T) {
	u := Usage{Final: Attribute{ResponseMetadata, "llm:done"}}
	for _, c := range []struct {
		status, details, grpc, final string
		isOfApplication, want        bool
	}{
		{status: "200", details: viaUpstream, want: true},
		{status: "200", details: viaUpstream, grpc: "13"},
		{status: "204", details: viaUpstream},
		{status: "400", details: viaUpstream},
		{status: "500", details: viaUpstream},
		{status: "200", details: "downstream_remote_disconnect"},
		{status: "200", details: "downstream_remote_disconnect", final: "1", want: true},
		{status: "200", details: "upstream_reset_after_response_started{remote_reset}"},
		{status: "200", details: "direct_response"},
		{status: "503", details: "no_healthy_upstream"},
		{isOfApplication: true, want: true},
		{isOfApplication: true, status: "502"},
	} {
		r := Request{IsComplete: c.isOfApplication}
		for key, value := range map[string]string{KeyStatus: c.status, KeyDetails: c.details, GRPCStatus.Key(): c.grpc, u.Final.Key(): c.final} {
			if value != "" {
				r.Set(key, value)
			}
		}
		if got := r.IsFullResponse(&u); got != c.want {
			t.Errorf("%+v: got %t", c, got)
		}
	}
}
