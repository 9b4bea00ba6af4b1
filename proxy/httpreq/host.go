package httpreq

import "bytes"

// MaxHostName is the length of the longest name that a host can have, in bytes.
const MaxHostName = 253

// AppendHostName appends the name in a value of Host as names are compared: in lower case,
// without the port and without a dot at its end. It appends nothing for an IPv6 address
// and for what is too long for a name.
func AppendHostName(dst, host []byte) []byte {
	if i := bytes.IndexByte(host, ':'); i >= 0 {
		host = host[:i]
	}
	host = withoutDot(host)
	if len(host) > MaxHostName || len(host) > 0 && host[0] == '[' {
		return dst
	}
	for _, c := range host {
		if 'A' <= c && c <= 'Z' {
			c += 'a' - 'A'
		}
		dst = append(dst, c)
	}
	return dst
}

// withoutDot cuts off the dot that may stand at the end of a full name.
func withoutDot(name []byte) []byte {
	if n := len(name); n > 1 && name[n-1] == '.' {
		return name[:n-1]
	}
	return name
}
