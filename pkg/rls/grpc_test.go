package rls_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/rls"
)

func TestRecoveryInterceptor_TurnsPanicsIntoErrors(t *testing.T) {
	var values []any
	recovery := &rls.RecoveryInterceptor{OnPanic: func(value any, stack []byte) {
		values = append(values, value)
		if !strings.Contains(string(stack), "grpc_test.go") {
			t.Errorf("stack does not lead to the panic:\n%s", stack)
		}
	}}
	resp, err := recovery.Unary(t.Context(), nil, nil, func(context.Context, any) (any, error) { panic("unary bug") })
	if resp != nil || status.Code(err) != codes.Internal || strings.Contains(err.Error(), "unary bug") {
		t.Errorf("Unary() = %v, %v, want INTERNAL without the value", resp, err)
	}
	err = recovery.Stream(nil, nil, nil, func(any, grpc.ServerStream) error { panic(errors.New("stream bug")) })
	if status.Code(err) != codes.Internal {
		t.Errorf("Stream() = %v, want INTERNAL", err)
	}
	if len(values) != 2 {
		t.Errorf("OnPanic was told of %v, want two values", values)
	}
}

// A panic anywhere below ends as INTERNAL on the wire, and the server lives on.
func TestRecoveryInterceptor_KeepsTheServerAlive(t *testing.T) {
	bug := true
	d := admitting()
	admit := d.decide
	d.decide = func(charges []limit.Charge, results []limit.Result) failure.Decision {
		if bug {
			panic("a bug in the store")
		}
		return admit(charges, results)
	}
	client, stop := dial(t, newServer(t, d, rls.Config{}))
	defer stop()
	if _, err := client.ShouldRateLimit(t.Context(), ask(tailor("a"))); status.Code(err) != codes.Internal {
		t.Errorf("ShouldRateLimit() = %v, want INTERNAL", err)
	}
	bug = false
	if _, err := client.ShouldRateLimit(t.Context(), ask(tailor("a"))); err != nil {
		t.Errorf("ShouldRateLimit() after the panic = %v", err)
	}
}
