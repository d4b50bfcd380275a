package intake

import (
	"context"
	"errors"
	"fmt"
	"net"
	"reflect"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// This package needs three things that gRPC's public API does not offer: the methods of stream, the ID of a stream, and
// a flow control window below 64 KiB. The compiler cannot see when an upgrade of gRPC changes them, so CheckGRPC does.

// stream is the part of gRPC's transport stream that reads a message in two steps. The public API reads it in one,
// whatever memory that takes, or else sends the client an error before the handler can deny the call.
type stream interface {
	ReadMessageHeader(header []byte) error
	Read(n int) (mem.BufferSlice, error)
	RecvCompress() string
}

// idOf returns the field of a transport stream that has its ID in HTTP/2.
func idOf(s any) reflect.Value { return reflect.Indirect(reflect.ValueOf(s)).FieldByName("id") }

// CheckGRPC makes one call in memory. Its error names what this package needs, and gRPC no longer has.
func CheckGRPC() error {
	listener := bufconn.Listen(window)
	server := grpc.NewServer(New(Config{}).ServerOptions("/check/Call", insecure.NewCredentials())...)
	server.RegisterService(&grpc.ServiceDesc{
		ServiceName: "check", Methods: []grpc.MethodDesc{{MethodName: "Call", Handler: handleCheck}},
	}, nil)
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(listener) }) // The call reports what fails.
	defer serving.Wait()
	defer server.Stop()
	client, err := grpc.NewClient("passthrough:///check", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) { return listener.Dial() }))
	if err != nil {
		return fmt.Errorf("check grpc-go: %w", err)
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	err = client.Invoke(ctx, "/check/Call", wrapperspb.Bytes(make([]byte, 2*window)), new(emptypb.Empty))
	if err == nil {
		return nil
	}
	problem := status.Convert(err).Message()
	if ctx.Err() != nil {
		problem = fmt.Sprintf("a message stops at the flow control window of %d bytes", window)
	}
	return fmt.Errorf("this program was built with grpc-go %s, in which %s: use the version in its go.mod, "+
		"or adapt internal/api/intake", grpc.Version, problem)
}

//nolint:revive // the order of its arguments is gRPC's
func handleCheck(_ any, ctx context.Context, _ func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
	if err := checkFirstStream(grpc.ServerTransportStreamFromContext(ctx)); err != nil {
		return nil, err
	}
	call := Begin(ctx)
	if call == nil {
		return nil, errors.New("the peer of a call lacks the AuthInfo of its connection")
	}
	defer call.Done()
	if _, _, err := call.Read(ctx); err != nil {
		return nil, fmt.Errorf("ReadMessageHeader or Read fails (%w)", err)
	}
	return new(emptypb.Empty), nil
}

// checkFirstStream checks the first transport stream of a connection.
func checkFirstStream(s any) error {
	if _, ok := s.(stream); !ok {
		return fmt.Errorf("%T lacks one of the methods ReadMessageHeader, Read and RecvCompress, or has changed it", s)
	}
	if id := idOf(s); !id.IsValid() || !id.CanUint() || id.Uint() != 1 {
		return fmt.Errorf("%T has no field id with the ID of the stream", s)
	}
	return nil
}
