// Package hmacsign signs and verifies requests for the HMAC plugin, using HMAC-SHA1.
//
// The signature covers the method, the raw request target as the client sent it, and a timestamp. It does not
// cover the body. Like the TOAST gateway's scheme, it has no nonce, so Verify accepts a replayed request for as
// long as its timestamp is valid.
package hmacsign

import (
	"crypto/hmac"
	"crypto/sha1"
	"encoding/base64"
	"hash"
	"sync"
	"time"
)

// The headers that carry the timestamp and the signature.
const (
	TimestampField     = "X-TC-Timestamp"
	AuthorizationField = "Authorization"
)

// Reason is the outcome of Verify.
type Reason uint8

// The possible outcomes, in the order of the checks. Clients see them in the error message (see
// docs/reference/toast.md).
const (
	// OK means that the signature is valid.
	OK Reason = iota
	// TimestampEmpty means that the timestamp is missing or empty.
	TimestampEmpty
	// TimestampFormat means that ParseTimestamp rejected the timestamp.
	TimestampFormat
	// Expired means that the timestamp is more than clockSkew from the node's clock.
	Expired
	// AuthorizationEmpty means that the signature is missing or empty.
	AuthorizationEmpty
	// Invalid means that the signature is wrong or malformed.
	Invalid
)

// String returns the text that appears in parentheses in the error message.
func (r Reason) String() string {
	switch r {
	case OK:
		return "OK"
	case TimestampEmpty:
		return "The timestamp field is empty"
	case TimestampFormat:
		return "Invalid timestamp format"
	case Expired:
		return "Exceeded expiration time"
	case AuthorizationEmpty:
		return "The authorization field is empty"
	}
	return "Invalid authorization"
}

// encodedLen is the length of a signature in base64.
const encodedLen = (sha1.Size + 2) / 3 * 4

// strict rejects nonzero padding bits, so that each signature has only one valid encoding.
var strict = base64.StdEncoding.Strict()

// Verifier verifies one API's requests. It is safe for concurrent use.
type Verifier struct {
	clockSkew time.Duration
	keyed     bool
	states    sync.Pool // of *state
}

// state is the scratch space for one check. Its hash caches the keyed state, which makes Reset cheap.
type state struct {
	mac  hash.Hash
	head []byte // the method and a newline
	sent [encodedLen]byte
	sum  [sha1.Size]byte
}

// New returns a Verifier for a secret key. A clockSkew of 0 disables the expiry check, but the timestamp must
// still be well formed. An empty key, which a deployed API cannot have, rejects everything.
func New(secretKey string, clockSkew time.Duration) *Verifier {
	key := []byte(secretKey)
	v := &Verifier{clockSkew: clockSkew, keyed: len(key) > 0}
	v.states.New = func() any { return &state{mac: hmac.New(sha1.New, key)} }
	return v
}

// Verify checks a request's signature. The method and target must be exactly as on the request line. The
// timestamp and authorization are the values of X-TC-Timestamp and Authorization, or nil if the header is
// missing. A timestamp exactly clockSkew from now is accepted. Verify doesn't allocate or retain its arguments.
func (v *Verifier) Verify(method string, target, timestamp, authorization []byte, now time.Time) Reason {
	if len(timestamp) == 0 {
		return TimestampEmpty
	}
	at, ok := ParseTimestamp(timestamp)
	if !ok {
		return TimestampFormat
	}
	// Don't subtract the times, because the result saturates for distant dates.
	if v.clockSkew != 0 && (at.Before(now.Add(-v.clockSkew)) || at.After(now.Add(v.clockSkew))) {
		return Expired
	}

	if len(authorization) == 0 {
		return AuthorizationEmpty
	}
	if !v.signed(method, target, timestamp, authorization) {
		return Invalid
	}
	return OK
}

func (v *Verifier) signed(method string, target, timestamp, authorization []byte) bool {
	// Check the length first, because a longer value would overflow the s.sent buffer, and the decoder ignores
	// newlines.
	if !v.keyed || len(authorization) != encodedLen {
		return false
	}

	s := v.states.Get().(*state)
	defer v.states.Put(s)
	n, err := strict.Decode(s.sent[:], authorization)
	if err != nil {
		return false
	}

	s.mac.Reset()
	s.head = append(append(s.head[:0], method...), '\n')
	s.mac.Write(s.head)
	s.mac.Write(target)
	s.mac.Write(lineEnd)
	s.mac.Write(timestamp)
	return hmac.Equal(s.mac.Sum(s.sum[:0]), s.sent[:n])
}

var lineEnd = []byte("\n")

// StringToSign returns the string that a signature covers. target is the path and query exactly as on the
// request line, including /{domainKey}, and timestamp is the value of X-TC-Timestamp.
func StringToSign(method, target, timestamp string) string {
	return method + "\n" + target + "\n" + timestamp
}

// Sign returns the Authorization value for a request. It doesn't validate the timestamp; use ParseTimestamp for
// that.
func Sign(secretKey, method, target, timestamp string) string {
	mac := hmac.New(sha1.New, []byte(secretKey))
	mac.Write([]byte(StringToSign(method, target, timestamp)))
	return base64.StdEncoding.EncodeToString(mac.Sum(nil))
}

// maxOffset is the largest real UTC offset, in minutes.
const maxOffset = 14 * 60

// ParseTimestamp parses an X-TC-Timestamp value of the form
//
//	yyyy-MM-ddTHH:mm:ss[.fraction](Z|±hh:mm|±hhmm)
//
// The fraction has 1 to 9 digits, the date must exist, seconds go up to 59, and the offset up to 14:00. Letters
// must be upper case and numbers zero-padded.
//
// Package time is unsuitable because it accepts a decimal comma, one-digit hours and offsets up to 24:00, and
// no single layout accepts both +09:00 and +0900.
func ParseTimestamp(text []byte) (time.Time, bool) {
	const form = "yyyy-MM-ddTHH:mm:ss"
	if len(text) <= len(form) ||
		text[4] != '-' || text[7] != '-' || text[10] != 'T' || text[13] != ':' || text[16] != ':' {
		return time.Time{}, false
	}

	year := number(text[:4])
	month := number(text[5:7])
	day := number(text[8:10])
	hour := number(text[11:13])
	minute := number(text[14:16])
	second := number(text[17:19])
	if year < 0 || month < 1 || month > 12 || day < 1 || day > daysIn(month, year) ||
		hour < 0 || hour > 23 || minute < 0 || minute > 59 || second < 0 || second > 59 {
		return time.Time{}, false
	}

	nanos, zone, ok := fraction(text[len(form):])
	if !ok {
		return time.Time{}, false
	}
	minutes, ok := offset(zone)
	if !ok {
		return time.Time{}, false
	}

	local := time.Date(year, time.Month(month), day, hour, minute, second, nanos, time.UTC)
	return local.Add(-time.Duration(minutes) * time.Minute), true
}

// number parses decimal digits, and returns -1 for any other character.
func number(digits []byte) int {
	n := 0
	for _, c := range digits {
		if c < '0' || c > '9' {
			return -1
		}
		n = 10*n + int(c-'0')
	}
	return n
}

func daysIn(month, year int) int {
	switch month {
	case 4, 6, 9, 11:
		return 30
	case 2:
		if year%4 == 0 && (year%100 != 0 || year%400 == 0) {
			return 29
		}
		return 28
	}
	return 31
}

// fraction parses optional fractional seconds and returns the remaining text.
func fraction(text []byte) (nanos int, rest []byte, ok bool) {
	if text[0] != '.' {
		return 0, text, true
	}
	i := 1
	for scale := 100_000_000; i < len(text) && text[i] >= '0' && text[i] <= '9'; scale /= 10 {
		if scale == 0 {
			return 0, nil, false // the tenth digit
		}
		nanos += int(text[i]-'0') * scale
		i++
	}
	return nanos, text[i:], i > 1
}

// offset parses a zone as minutes east of UTC.
func offset(zone []byte) (minutes int, ok bool) {
	if len(zone) == 1 && zone[0] == 'Z' {
		return 0, true
	}

	var hh, mm int
	switch {
	case len(zone) == len("+hhmm"):
		hh, mm = number(zone[1:3]), number(zone[3:])
	case len(zone) == len("+hh:mm") && zone[3] == ':':
		hh, mm = number(zone[1:3]), number(zone[4:])
	default:
		return 0, false
	}

	minutes = 60*hh + mm
	if hh < 0 || mm < 0 || mm > 59 || minutes > maxOffset {
		return 0, false
	}
	switch zone[0] {
	case '+':
		return minutes, true
	case '-':
		return -minutes, true
	}
	return 0, false
}
