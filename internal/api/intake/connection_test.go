package intake

import (
	"context"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func TestConnection_CountsOtherCallsUntilTheyEnd(t *testing.T) {
	t.Parallel()
	var c connection
	first, end := context.WithCancel(t.Context())
	defer end()
	admit := func(ctx context.Context, want codes.Code) {
		t.Helper()
		if err := c.admitOther(ctx); status.Code(err) != want {
			t.Fatalf("admitOther returns %v, want %v", err, want)
		}
	}
	admit(first, codes.OK)
	for range maxOtherCalls - 1 {
		admit(t.Context(), codes.OK)
	}
	admit(t.Context(), codes.ResourceExhausted)
	end()
	admit(t.Context(), codes.OK)
	admit(t.Context(), codes.ResourceExhausted)
}
