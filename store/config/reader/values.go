package reader

import "strings"

// IsMethod reports whether an endpoint can have the given method.
func IsMethod(method string) bool {
	switch method {
	case "GET", "POST", "PUT", "DELETE", "HEAD", "PATCH", "OPTIONS":
		return true
	}
	return false
}

// IsToken reports whether s is a token as defined by RFC 9110.
func IsToken(s string) bool {
	for _, c := range []byte(s) {
		if !IsAlnum(c) && strings.IndexByte("!#$%&'*+-.^_`|~", c) < 0 {
			return false
		}
	}
	return s != ""
}
