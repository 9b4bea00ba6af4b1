// Package accesslog writes one JSON line per request. Requests never wait for the disk: if it is too slow,
// lines are dropped and counted.
package accesslog

import (
	"strconv"
	"time"
	"unicode/utf8"
)

// Entry is one log line. Every line has the same keys, except for those marked optional, and unknown values are
// null.
type Entry struct {
	// Time is when the request head was fully received.
	Time time.Time
	// RequestID is the value of X-Request-Id.
	RequestID []byte
	// ClientAddress is the client's IP address.
	ClientAddress []byte
	// Method and Path are empty if the request line was unreadable. Path is exactly what the client
	// sent.
	Method string
	Path   []byte
	// API is the API name, and Endpoint has the form "METHOD /pattern". Each is empty if nothing matched.
	API, Endpoint string
	// Tool is the MCP tool that the request calls. Optional.
	Tool string
	// LLM is set for a request to a language model. Optional.
	LLM *LLM
	// PublicURL is the public URL that the client used. Optional.
	PublicURL string
	// Status is the HTTP status, and ResultCode is the gateway's error code or 0.
	Status, ResultCode int
	// Plugin names the plugin that responded or rejected the request, if any.
	Plugin string
	// Consumer is the ID of the consumer identified by the API key or token.
	Consumer string
	// Product is the consumer's product. Optional.
	Product string
	// QuotaUnits is the number of units charged to each quota.
	QuotaUnits int64
	// QuotaReserved is the number of units reserved before the response reported its cost. Optional.
	QuotaReserved int64
	// QuotaLevel is the level whose limit rejected the request: "product", "domain" or "endpoint". Optional.
	QuotaLevel string
	// Waited is how long the request waited for a concurrency slot. Optional.
	Waited time.Duration
	// Shadowed is true if a shadow limit would have rejected the request. Optional.
	Shadowed bool
	// ClientError is the violation that VALIDATE found. Optional.
	ClientError string
	// BytesIn and BytesOut are the body sizes, excluding framing.
	BytesIn, BytesOut int64
	// Upstream is the backend's name or else its host and port, or empty if none was called. NamedAddress is the host
	// and port of a backend with a name. UpstreamTime is its response time, excluding any streamed part of the body.
	Upstream, NamedAddress string
	UpstreamTime           time.Duration
	// Total is the time until the response was sent completely, or was aborted.
	Total time.Duration
	// TraceID has 32 hexadecimal digits, or is empty.
	TraceID []byte
	// Cut says who aborted the response: Client, Backend or Gateway. Optional.
	Cut string
}

// Values of Entry.Cut.
const (
	Client  = "client"         // disconnected, or read too slowly
	Backend = "endpointServer" // aborted its response
	Gateway = "gateway"        // closed the connection, for example during shutdown
)

// Append appends the entry as a line to dst.
func (e *Entry) Append(dst []byte) []byte {
	dst = append(dst, `{"time":"`...)
	dst = appendTime(dst, e.Time)
	dst = append(dst, '"')
	dst = appendText(dst, `,"requestId":`, e.RequestID)
	dst = appendText(dst, `,"clientAddress":`, e.ClientAddress)
	dst = appendText(dst, `,"method":`, e.Method)

	dst = appendText(dst, `,"domain":`, e.API)
	if e.PublicURL != "" {
		dst = appendText(dst, `,"publicUrl":`, e.PublicURL)
	}
	dst = appendText(dst, `,"endpoint":`, e.Endpoint)
	if e.Tool != "" {
		dst = appendText(dst, `,"tool":`, e.Tool)
	}
	dst = appendText(dst, `,"path":`, e.Path)

	dst = appendNumber(dst, `,"status":`, int64(e.Status))
	dst = appendNumber(dst, `,"resultCode":`, int64(e.ResultCode))
	dst = appendText(dst, `,"plugin":`, e.Plugin)
	dst = appendText(dst, `,"consumer":`, e.Consumer)
	if e.Product != "" {
		dst = appendText(dst, `,"product":`, e.Product)
	}

	dst = appendNumber(dst, `,"quotaUnits":`, e.QuotaUnits)
	if e.QuotaReserved > 0 {
		dst = appendNumber(dst, `,"quotaReserved":`, e.QuotaReserved)
	}
	if e.LLM != nil {
		dst = e.LLM.append(dst)
	}
	if e.QuotaLevel != "" {
		dst = appendText(dst, `,"quotaLevel":`, e.QuotaLevel)
	}
	if e.Waited > 0 {
		dst = appendSeconds(dst, `,"waitedSeconds":`, e.Waited)
	}
	if e.Shadowed {
		dst = append(dst, `,"shadowed":true`...)
	}
	if e.ClientError != "" {
		dst = appendText(dst, `,"mistake":`, e.ClientError)
	}

	dst = appendNumber(dst, `,"bytesIn":`, e.BytesIn)
	dst = appendNumber(dst, `,"bytesOut":`, e.BytesOut)

	address := e.Upstream
	if e.NamedAddress != "" {
		dst = appendText(dst, `,"target":`, e.Upstream)
		address = e.NamedAddress
	}
	dst = appendText(dst, `,"upstreamAddress":`, address)
	if e.Upstream == "" {
		dst = append(dst, `,"upstreamSeconds":null`...)
	} else {
		dst = appendSeconds(dst, `,"upstreamSeconds":`, e.UpstreamTime)
	}

	dst = appendSeconds(dst, `,"totalSeconds":`, e.Total)
	dst = appendText(dst, `,"traceId":`, e.TraceID)
	if e.Cut != "" {
		dst = appendText(dst, `,"cut":`, e.Cut)
	}
	return append(dst, "}\n"...)
}

// appendNumber appends key and a number. Throughout this file, the key argument includes the leading comma, the
// quotes and the colon.
func appendNumber(dst []byte, key string, n int64) []byte {
	return strconv.AppendInt(append(dst, key...), n, 10)
}

// appendTime appends a time in UTC with microseconds (RFC 3339).
func appendTime(dst []byte, t time.Time) []byte {
	t = t.UTC()
	year, month, day := t.Date()
	hour, minute, second := t.Clock()

	dst = append(appendDigits(dst, year, 4), '-')
	dst = append(appendDigits(dst, int(month), 2), '-')
	dst = append(appendDigits(dst, day, 2), 'T')
	dst = append(appendDigits(dst, hour, 2), ':')
	dst = append(appendDigits(dst, minute, 2), ':')
	dst = append(appendDigits(dst, second, 2), '.')
	return append(appendDigits(dst, t.Nanosecond()/1000, 6), 'Z')
}

// appendSeconds appends key and a duration in seconds, with six decimals.
func appendSeconds(dst []byte, key string, d time.Duration) []byte {
	d = max(d, 0).Round(time.Microsecond)
	dst = strconv.AppendInt(append(dst, key...), int64(d/time.Second), 10)
	return appendDigits(append(dst, '.'), int(d%time.Second/time.Microsecond), 6)
}

// appendDigits appends the last digits of n, with leading zeros.
func appendDigits(dst []byte, n, digits int) []byte {
	begin := len(dst)
	dst = append(dst, "0000000000"[:digits]...)
	for i := begin + digits - 1; i >= begin; i-- {
		dst[i] = byte('0' + n%10)
		n /= 10
	}
	return dst
}

// appendText appends key and a JSON string. s may contain any bytes. An empty s becomes null.
func appendText[T string | []byte](dst []byte, key string, s T) []byte {
	dst = append(dst, key...)
	if len(s) == 0 {
		return append(dst, "null"...)
	}

	dst = append(dst, '"')
	copied := 0
	for i := plainPrefix(s); i < len(s); {
		c := s[i]
		if c < utf8.RuneSelf {
			if plain[c] {
				i++
				continue
			}
			dst = append(dst, s[copied:i]...)
			dst = appendEscaped(dst, c)
			i++
			copied = i
			continue
		}

		r, size := utf8.DecodeRune([]byte(s[i:min(i+utf8.UTFMax, len(s))]))
		if r == utf8.RuneError && size == 1 {
			dst = append(dst, s[copied:i]...)
			dst = append(dst, `\ufffd`...)
			i++
			copied = i
			continue
		}
		i += size
	}

	dst = append(dst, s[copied:]...)
	return append(dst, '"')
}

// plainPrefix returns the length of a prefix of s that needs no escaping. It checks eight bytes at a time, so
// it may stop up to seven bytes short.
func plainPrefix[T string | []byte](s T) (n int) {
	const ones = 0x0101010101010101
	for ; n+8 <= len(s); n += 8 {
		b := s[n : n+8]
		w := uint64(b[0]) | uint64(b[1])<<8 | uint64(b[2])<<16 | uint64(b[3])<<24 |
			uint64(b[4])<<32 | uint64(b[5])<<40 | uint64(b[6])<<48 | uint64(b[7])<<56
		// In the word odd, a byte has its top bit set if the input byte may be non-ASCII, a control character,
		// a quote, a backslash or DEL.
		quote, slash := w^('"'*ones), w^('\\'*ones)
		odd := w | (w - ' '*ones) | (quote - ones) | (slash - ones) | (w + ones)
		if odd&(0x80*ones) != 0 {
			break
		}
	}
	return n
}

// plain marks the ASCII characters that need no escaping in a JSON string.
var plain = func() (t [utf8.RuneSelf]bool) {
	for c := range t {
		t[c] = c >= ' ' && c != '"' && c != '\\' && c != 0x7f
	}
	return t
}()

func appendEscaped(dst []byte, c byte) []byte {
	switch c {
	case '"', '\\':
		return append(dst, '\\', c)
	case '\n':
		return append(dst, `\n`...)
	case '\r':
		return append(dst, `\r`...)
	case '\t':
		return append(dst, `\t`...)
	}
	const digits = "0123456789abcdef"
	return append(dst, '\\', 'u', '0', '0', digits[c>>4], digits[c&15])
}
