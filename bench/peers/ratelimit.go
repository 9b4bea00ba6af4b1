package peers

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/tollgate/tollgate/bench/load"
	"github.com/tollgate/tollgate/node/nodetest/process"
)

// Names used in the rate limit service's config file.
const (
	ratelimitDomain = "bench"
	ratelimitKey    = "quota"
	endValue        = "end"
	farValue        = "far"
	// ratelimitConnections is the number of connections per instance.
	ratelimitConnections = 2
)

// limitsConfig is the template data for the service's config file.
type limitsConfig struct {
	Domain, Key, End, Far string
	EndLimit, FarLimit    uint64
}

// startRatelimit starts Redis and the rate limit service instances that use it.
func startRatelimit(l *launch) error {
	redis, err := startRedis(l)
	if err != nil {
		return err
	}

	// $RUNTIME_ROOT/$RUNTIME_SUBDIRECTORY/config/*.yaml
	_, err = l.config("ratelimit/config/limits.yaml", "ratelimit.yaml.tmpl", limitsConfig{
		Domain: ratelimitDomain, Key: ratelimitKey, End: endValue, Far: farValue, EndLimit: l.Limit, FarLimit: farLimit,
	})
	if err != nil {
		return err
	}

	var ready []func() error
	for i := range l.Instances {
		address, await, err := startRatelimitInstance(l, fmt.Sprintf("ratelimit%d", i+1), redis)
		if err != nil {
			return err
		}
		l.running.Addresses = append(l.running.Addresses, address)
		ready = append(ready, await)
	}

	for _, await := range ready {
		if err := await(); err != nil {
			return err
		}
	}
	return nil
}

// startRedis starts Redis with default settings, as the rate limit service's own example does.
func startRedis(l *launch) (address string, err error) {
	address, err = process.FreeAddress()
	if err != nil {
		return "", err
	}
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return "", err
	}

	p, err := l.run(redisServer, redisServer.Name, process.Command{
		Args: []string{"--bind", host, "--port", port, "--dir", l.Dir, "--daemonize", "no"},
	})
	if err != nil {
		return "", err
	}
	return address, p.AwaitListening(l.ctx, startTimeout, address)
}

// startRatelimitInstance starts one instance. The ready function waits until it enforces the configured limits.
func startRatelimitInstance(l *launch, name, redis string) (address string, ready func() error, err error) {
	free, err := addresses(3)
	if err != nil {
		return "", nil, err
	}

	var env []string
	for i, listener := range []string{"GRPC_", "", "DEBUG_"} {
		host, port, err := net.SplitHostPort(free[i])
		if err != nil {
			return "", nil, err
		}
		env = append(env, listener+"HOST="+host, listener+"PORT="+port)
	}
	env = append(env,
		"REDIS_SOCKET_TYPE=tcp", "REDIS_URL="+redis, // default pool of 10 connections; more were no faster
		"RUNTIME_ROOT="+l.Dir, "RUNTIME_SUBDIRECTORY=ratelimit", "RUNTIME_WATCH_ROOT=false",
		"LOG_LEVEL=ERROR", "DISABLE_STATS=true", "USE_STATSD=false")

	p, err := l.run(ratelimit, name, process.Command{Env: env})
	if err != nil {
		return "", nil, err
	}

	return free[0], func() error {
		caller, err := dialRatelimit(free[:1], 1)
		if err != nil {
			return err
		}
		defer caller.close()

		request := rateLimitRequest(ratelimitDomain, ratelimitKey, farValue)
		return p.Await(l.ctx, startTimeout, name+" decides by the limits", func(ctx context.Context) error {
			_, err := caller.decide(ctx, 0, request, farLimit)
			return err
		})
	}, nil
}

// ratelimitCaller is a gRPC client for the rate limit service.
type ratelimitCaller struct {
	connections []*grpc.ClientConn // interleaved across instances
}

// connecting uses a short backoff, because an instance may still be starting.
var connecting = grpc.ConnectParams{
	Backoff: backoff.Config{
		BaseDelay:  20 * time.Millisecond,
		Multiplier: 1.5,
		Jitter:     0.2,
		MaxDelay:   200 * time.Millisecond,
	},
	MinConnectTimeout: time.Second,
}

// dialRatelimit creates the given number of connections per address. They connect on first use.
func dialRatelimit(addresses []string, each int) (*ratelimitCaller, error) {
	c := &ratelimitCaller{}
	for range each {
		for _, address := range addresses {
			conn, err := grpc.NewClient("passthrough:///"+address,
				grpc.WithTransportCredentials(insecure.NewCredentials()),
				grpc.WithConnectParams(connecting),
				grpc.WithDefaultCallOptions(grpc.ForceCodecV2(wireCodec{})))
			if err != nil {
				c.close()
				return nil, err
			}
			c.connections = append(c.connections, conn)
		}
	}
	return c, nil
}

func (c *ratelimitCaller) close() {
	for _, conn := range c.connections {
		_ = conn.Close() // no calls are in flight
	}
}

// errNoLimit means that the response was not based on the configured limit.
var errNoLimit = errors.New("the rate limit service did not decide by the limit it was given")

// decide requests one unit over the given caller's connection. It returns an error unless the service applied
// an hourly limit equal to perHour.
func (c *ratelimitCaller) decide(ctx context.Context, caller int, request []byte, perHour uint64) (load.Verdict, error) {
	var response rateLimitResponse
	conn := c.connections[caller%len(c.connections)]
	if err := conn.Invoke(ctx, shouldRateLimit, request, &response); err != nil {
		switch status.Code(err) {
		case codes.Unavailable, codes.DeadlineExceeded, codes.Canceled:
			return load.Unknown, err
		}
		return load.Failed, err
	}

	switch {
	case uint64(response.perUnit) != perHour || response.unit != unitHour:
		return load.Failed, fmt.Errorf("%w, %d per hour: it returned %+v", errNoLimit, perHour, response)
	case response.code == codeOK:
		return load.Admitted, nil
	case response.code == codeOverLimit:
		return load.Rejected, nil
	}
	return load.Failed, fmt.Errorf("the rate limit service returned code %d, which is neither %d nor %d",
		response.code, codeOK, codeOverLimit)
}

// shouldRateLimit is the method that Envoy calls on a rate limit service. We encode its messages by hand
// because Envoy's Go module is larger than all of ours. These are the fields we need from
// envoy/service/ratelimit/v3/rls.proto:
//
//	RateLimitRequest     1 domain, 2 descriptors, 3 hits_addend (1 if absent)
//	RateLimitDescriptor  1 entries
//	Entry                1 key, 2 value
//	RateLimitResponse    1 overall_code, 2 statuses
//	DescriptorStatus     1 code, 2 current_limit, 3 limit_remaining
//	RateLimit            1 requests_per_unit, 2 unit
const shouldRateLimit = "/envoy.service.ratelimit.v3.RateLimitService/ShouldRateLimit"

// Values of overall_code and code.
const (
	codeOK        = 1
	codeOverLimit = 2
)

// unitHour is the RateLimit.unit value for an hourly limit.
const unitHour = 3

// rateLimitRequest encodes a request for one unit, with a single-entry descriptor.
func rateLimitRequest(domain, key, value string) []byte {
	var entry, descriptor, request []byte
	entry = appendString(entry, 1, key)
	entry = appendString(entry, 2, value)
	descriptor = appendBytes(descriptor, 1, entry)
	request = appendString(request, 1, domain)
	return appendBytes(request, 2, descriptor)
}

func appendString(b []byte, field protowire.Number, s string) []byte {
	return protowire.AppendString(protowire.AppendTag(b, field, protowire.BytesType), s)
}

func appendBytes(b []byte, field protowire.Number, s []byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(b, field, protowire.BytesType), s)
}

// rateLimitResponse holds a response's overall code and the limit from its first status.
type rateLimitResponse struct {
	code uint32
	// perUnit and unit describe the limit that was applied. They are 0 if the service has no limit for the
	// descriptor, in which case it allows the request.
	perUnit, unit uint32
}

// decode parses a response, skipping unused fields.
func (r *rateLimitResponse) decode(raw []byte) error {
	*r = rateLimitResponse{}
	statuses := 0
	return eachField(raw, func(f wireField) error {
		switch {
		case f.is(1, protowire.VarintType):
			r.code = uint32(f.varint)
		case f.is(2, protowire.BytesType):
			statuses++
			return r.decodeStatus(f.bytes, statuses == 1)
		}
		return nil
	})
}

// decodeStatus parses a status, and stores its limit if keep is set.
func (r *rateLimitResponse) decodeStatus(raw []byte, keep bool) error {
	return eachField(raw, func(f wireField) error {
		if !f.is(2, protowire.BytesType) {
			return nil
		}
		return eachField(f.bytes, func(f wireField) error {
			switch {
			case keep && f.is(1, protowire.VarintType):
				r.perUnit = uint32(f.varint)
			case keep && f.is(2, protowire.VarintType):
				r.unit = uint32(f.varint)
			}
			return nil
		})
	})
}

// wireField is one protobuf field. Only the value that matches its kind is set.
type wireField struct {
	number protowire.Number
	kind   protowire.Type
	varint uint64
	bytes  []byte
}

func (f *wireField) is(number protowire.Number, kind protowire.Type) bool {
	return f.number == number && f.kind == kind
}

// eachField calls visit with each field of a message.
func eachField(raw []byte, visit func(wireField) error) error {
	for len(raw) > 0 {
		var f wireField
		var size int
		f.number, f.kind, size = protowire.ConsumeTag(raw)
		if size < 0 {
			return fmt.Errorf("a response of the rate limit service: %w", protowire.ParseError(size))
		}
		if f.number > protowire.MaxValidNumber {
			return fmt.Errorf("a response of the rate limit service: field %d, must be at most %d",
				f.number, protowire.MaxValidNumber)
		}
		raw = raw[size:]

		switch f.kind {
		case protowire.VarintType:
			f.varint, size = protowire.ConsumeVarint(raw)
		case protowire.BytesType:
			f.bytes, size = protowire.ConsumeBytes(raw)
		default:
			size = protowire.ConsumeFieldValue(f.number, f.kind, raw)
		}
		if size < 0 {
			return fmt.Errorf("a response of the rate limit service, field %d: %w", f.number, protowire.ParseError(size))
		}

		if err := visit(f); err != nil {
			return err
		}
		raw = raw[size:]
	}
	return nil
}

// wireCodec is a gRPC codec that sends raw bytes and decodes into a rateLimitResponse.
type wireCodec struct{}

var errWireType = errors.New("the codec of the rate limit service sends []byte and reads *rateLimitResponse")

// Marshal returns v without copying it, so v must not be modified afterwards.
func (wireCodec) Marshal(v any) (mem.BufferSlice, error) {
	raw, ok := v.([]byte)
	if !ok {
		return nil, fmt.Errorf("%w, not %T", errWireType, v)
	}
	return mem.BufferSlice{mem.SliceBuffer(raw)}, nil
}

// Unmarshal decodes a response.
func (wireCodec) Unmarshal(data mem.BufferSlice, v any) error {
	response, ok := v.(*rateLimitResponse)
	if !ok {
		return fmt.Errorf("%w, not %T", errWireType, v)
	}
	return response.decode(data.Materialize())
}

// Name returns "proto", since the wire format is still protobuf.
func (wireCodec) Name() string { return "proto" }
