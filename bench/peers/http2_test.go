package peers

import "testing"

// BenchmarkHTTP2 compares Tollgate with other proxies over cleartext HTTP/2, using h2load from nghttp2-client.
// Each iteration loads every proxy in turn.
func BenchmarkHTTP2(b *testing.B) {
	duel(b, duelPlan{connections: 16, streams: 8, http2: true, flags: []string{"--h2c", "--max-calls-per-client", "100000"}})
}
