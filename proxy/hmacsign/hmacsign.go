// Package hmacsign checks requests that their client has signed with
// HMAC-SHA1 (plugin HMAC), and signs them for tests and the
// command line.
//
// What is signed is the request line as it came, not what the gateway makes of
// it: a signature is checked over the raw target, which the gate has checked to
// have one meaning only.
//
// The same request is accepted again for as long as its timestamp is: the
// original has no nonce. The body is not signed.
package hmacsign

import (
	"crypto/hmac"
	"crypto/sha1"
	"encoding/base64"
	"hash"
	"sync"
	"time"
)

// The header fields that carry a signed request's timestamp and signature.
const (
	TimestampField     = "X-TC-Timestamp"
	AuthorizationField = "Authorization"
)

// Reason is the outcome of Verify.
type Reason uint8

// The outcomes in the order of the checks, which clients see in
// the message: docs/compatibility.md.
const (
	// OK is a request whose signature is right.
	OK Reason = iota
	// TimestampEmpty is a request with no timestamp or an empty one.
	TimestampEmpty
	// TimestampFormat is a timestamp that ParseTimestamp does not take.
	TimestampFormat
	// Expired is a timestamp further from the node's clock than clockSkew.
	Expired
	// AuthorizationEmpty is a request with no signature or an empty one.
	AuthorizationEmpty
	// Invalid is a signature that is wrong, or none in form.
	Invalid
)

// String is what the error code table of the seed has in parentheses.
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

// strict refuses a last character whose unused bits are set: a signature has
// one spelling.
var strict = base64.StdEncoding.Strict()

// Verifier checks the requests of one domain. It is safe for concurrent use.
type Verifier struct {
	clockSkew time.Duration
	keyed     bool
	states    sync.Pool // of *state
}

// state is what one check works with. Its hash keeps what the key comes to,
// so that a Reset costs no hashing.
type state struct {
	mac  hash.Hash
	head []byte // the method and a line end
	sent [encodedLen]byte
	sum  [sha1.Size]byte
}

// New makes the Verifier of a secret key. A clockSkew of 0 switches the time
// check off, not the format check. An empty key, which a deployed domain cannot
// have, accepts nothing.
func New(secretKey string, clockSkew time.Duration) *Verifier {
	key := []byte(secretKey)
	v := &Verifier{clockSkew: clockSkew, keyed: len(key) > 0}
	v.states.New = func() any { return &state{mac: hmac.New(sha1.New, key)} }
	return v
}

// Verify checks a request: its method and request target exactly as they were
// on the request line, the values of its X-TC-Timestamp and Authorization, nil
// where there is none, and the node's clock. A timestamp exactly clockSkew away
// is accepted. Verify keeps none of its arguments and does not allocate.
func (v *Verifier) Verify(method string, target, timestamp, authorization []byte, now time.Time) Reason {
	if len(timestamp) == 0 {
		return TimestampEmpty
	}
	at, ok := ParseTimestamp(timestamp)
	if !ok {
		return TimestampFormat
	}
	// Not by the difference of the two, which saturates for far dates.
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
	// The length is checked first: what is longer would not fit into sent, and
	// the decoder skips line ends wherever they are.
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

// StringToSign is what a signature covers. target is path and query exactly as
// they will be on the request line, with /{domainKey}; timestamp is the text of
// X-TC-Timestamp.
func StringToSign(method, target, timestamp string) string {
	return method + "\n" + target + "\n" + timestamp
}

// Sign is the value of Authorization for a request. It signs what it is given:
// whether the timestamp is one that a gateway takes, ParseTimestamp tells.
func Sign(secretKey, method, target, timestamp string) string {
	mac := hmac.New(sha1.New, []byte(secretKey))
	mac.Write([]byte(StringToSign(method, target, timestamp)))
	return base64.StdEncoding.EncodeToString(mac.Sum(nil))
}

// maxOffset is the furthest that any place on earth is from UTC, in minutes.
const maxOffset = 14 * 60

// ParseTimestamp reads the text of an X-TC-Timestamp and reports whether it is
// of the form
//
//	yyyy-MM-ddTHH:mm:ss[.fraction](Z|±hh:mm|±hhmm)
//
// with a fraction of 1 to 9 digits, a day that the calendar has, seconds up to
// 59 and an offset up to 14:00. Letters are upper-case, and every number has
// all its digits.
//
// It is strict where package time is not: that takes a comma for the point,
// hours of one digit, any offset up to 24:00, and never both +09:00 and +0900.
func ParseTimestamp(text []byte) (time.Time, bool) {
	const form = "yyyy-MM-ddTHH:mm:ss"
	if len(text) <= len(form) ||
		text[4] != '-' || text[7] != '-' || text[10] != 'T' || text[13] != ':' || text[16] != ':' {
		return time.Time{}, false
	}
	year, month, day := number(text[:4]), number(text[5:7]), number(text[8:10])
	hour, minute, second := number(text[11:13]), number(text[14:16]), number(text[17:19])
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

// number is the value of digits, -1 if one is none.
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

// fraction reads the fraction of a second, if there is one, and returns what
// follows.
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

// offset reads a zone as minutes east of UTC.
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
