package config

// MaxKeyLifetime is the longest KeyLifetime, in seconds.
const MaxKeyLifetime = 3650 * 24 * 3600

// KeyLifetime is the default and maximum lifetime of new API keys, in seconds. Zero means that there is none.
type KeyLifetime struct {
	Seconds int64 `json:",omitempty"`
	// Plans replaces Seconds for the consumers on a plan.
	Plans map[string]int64 `json:",omitempty"`
}

// For returns the lifetime for consumers on the given plan.
func (l KeyLifetime) For(plan string) int64 {
	if seconds, ok := l.Plans[plan]; ok {
		return seconds
	}
	return l.Seconds
}
