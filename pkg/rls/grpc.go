package rls

import (
	"context"
	"errors"
	"runtime/debug"

	ratelimitv3 "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"

	"github.com/honestlimit/ratelimit/internal/api/intake"
	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
)

// Register registers s as the rate limit service of a gRPC server. The server must have been made with ServerCodec.
func Register(r grpc.ServiceRegistrar, s *Server) {
	desc := ratelimitv3.RateLimitService_ServiceDesc
	desc.Methods = []grpc.MethodDesc{{MethodName: "ShouldRateLimit", Handler: shouldRateLimit}}
	r.RegisterService(&desc, s)
}

// ServerCodec is the option that lets requests of this service be read, and answers be written, without the generated
// messages. Messages of other services are encoded as usual.
func ServerCodec() grpc.ServerOption {
	return grpc.ForceServerCodecV2(codec{encoding.GetCodecV2(proto.Name)})
}

// shouldRateLimit takes the place of the generated handler.
//
//nolint:revive // the order of its arguments is gRPC's
func shouldRateLimit(
	srv any, ctx context.Context, decode func(any) error, interceptor grpc.UnaryServerInterceptor,
) (any, error) {
	r := srv.(*Server).newRequest()
	var err error
	if r.call = intake.Begin(ctx); r.call != nil {
		defer r.call.Done()
		ctx, err = r.read(ctx)
	} else {
		err = decode(r)
	}
	if err != nil {
		r.free()
		return nil, err
	}
	if interceptor == nil {
		return handle(ctx, r)
	}
	info := &grpc.UnaryServerInfo{Server: srv, FullMethod: ratelimitv3.RateLimitService_ShouldRateLimit_FullMethodName}
	return interceptor(ctx, r, info, handle)
}

// read takes the message of a call, and returns the context in which to decide it.
func (r *request) read(ctx context.Context) (context.Context, error) {
	var err error
	r.encoded, ctx, err = r.call.Read(ctx)
	switch {
	case errors.Is(err, intake.ErrTooLarge), errors.Is(err, intake.ErrNoRoom):
		r.readErr = err
		return ctx, nil
	case err != nil:
		return ctx, err
	default:
		return ctx, r.call.Shed(ctx, func() bool { return r.parse() == nil && evaluator.MayEnd(r) })
	}
}

// handle is a grpc.UnaryHandler that returns the request with its answer, which the codec frees when it has written it.
func handle(ctx context.Context, in any) (any, error) {
	r := in.(*request)
	if err := r.answer(ctx); err != nil {
		r.free()
		return nil, err
	}
	if r.call != nil {
		if undo := r.server.evaluator.Undo(r.policies, r.domain, &r.evaluation); undo != nil {
			r.call.IfUnheard(undo)
		}
	}
	return r, nil
}

// EncodedRequest returns the RateLimitRequest that an interceptor is given, as it was sent. It is empty for a call of
// another service.
func EncodedRequest(in any) string {
	if r, ok := in.(*request); ok {
		return r.encoded
	}
	return ""
}

// EncodedResponse returns the RateLimitResponse that the handler returned to an interceptor, as it will be sent. It
// must be copied to be kept, because its memory is used again. It is empty for an error.
func EncodedResponse(out any) []byte {
	if r, ok := out.(*request); ok {
		return r.response
	}
	return nil
}

// InShadow returns the indexes of the descriptors whose policies are in shadow mode. The response hides their limits.
func InShadow(out any) (descriptors []int) {
	r, ok := out.(*request)
	if !ok {
		return nil
	}
	for i, s := range r.evaluation.Statuses {
		if s.Shadow {
			descriptors = append(descriptors, i)
		}
	}
	return descriptors
}

// codec encodes and decodes the messages of this service, and leaves all others to the codec of gRPC.
type codec struct{ encoding.CodecV2 }

// Marshal implements encoding.CodecV2.
func (c codec) Marshal(v any) (mem.BufferSlice, error) {
	r, ok := v.(*request)
	if !ok {
		return c.CodecV2.Marshal(v)
	}
	out := mem.BufferSlice{mem.Copy(r.response, mem.DefaultBufferPool())}
	r.free()
	return out, nil
}

// Unmarshal implements encoding.CodecV2.
func (c codec) Unmarshal(data mem.BufferSlice, v any) error {
	r, ok := v.(*request)
	if !ok {
		return c.CodecV2.Unmarshal(data, v)
	}
	if len(data) == 1 {
		r.encoded = string(data[0].ReadOnlyData())
		return nil
	}
	r.encoded = string(data.Materialize())
	return nil
}

// RecoveryInterceptor turns a panic of a handler into the gRPC error INTERNAL, which Envoy handles by the filter's
// failure_mode_deny. It must be the last interceptor. The zero value is usable.
type RecoveryInterceptor struct {
	// OnPanic is called with the value and the stack of a panic, before the caller is answered. May be nil.
	OnPanic func(value any, stack []byte)
}

// Unary recovers from panics in the unary methods of a server.
func (i *RecoveryInterceptor) Unary(
	ctx context.Context, req any, _ *grpc.UnaryServerInfo, handler grpc.UnaryHandler,
) (resp any, err error) {
	defer i.recover(&resp, &err)
	return handler(ctx, req)
}

// Stream recovers from panics in the streaming methods of a server.
func (i *RecoveryInterceptor) Stream(
	srv any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, handler grpc.StreamHandler,
) (err error) {
	defer i.recover(new(any), &err)
	return handler(srv, stream)
}

func (i *RecoveryInterceptor) recover(resp *any, err *error) {
	value := recover()
	if value == nil {
		return
	}
	if i.OnPanic != nil {
		i.OnPanic(value, debug.Stack())
	}
	*resp, *err = nil, status.Error(codes.Internal, "a bug in the rate limit service; its log has the details")
}
