// Package quantity spells amounts and windows for messages, reports and config files, and parses them for commands.
//
// The audit log doesn't use it, because its text is replicated state and cannot change between releases.
package quantity

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/tollgate/tollgate/store/quota"
)

// Dollars spells millionths of a dollar exactly, such as $50, $0.50 or $0.000125.
func Dollars(millionths uint64) string {
	whole := millionths / 1_000_000
	fraction := millionths % 1_000_000
	if fraction == 0 {
		return fmt.Sprintf("$%d", whole)
	}

	digits := fmt.Sprintf("%06d", fraction)
	return fmt.Sprintf("$%d.%s%s", whole, digits[:2], strings.TrimRight(digits[2:], "0"))
}

// WithCommas spells a number for a sentence, such as 1,000.
func WithCommas(n uint64) string {
	if n < 1000 {
		return strconv.FormatUint(n, 10)
	}
	return fmt.Sprintf("%s,%03d", WithCommas(n/1000), n%1000)
}

// WithUnderscores spells a number for a config file, such as 1000 or 10_000.
func WithUnderscores(n uint64) string {
	if n < 10_000 {
		return strconv.FormatUint(n, 10)
	}
	return strings.ReplaceAll(WithCommas(n), ",", "_")
}

// AppendCount appends a number and a noun that agrees with it, such as "1 request" or "5 requests".
func AppendCount(dst []byte, n uint64, noun string) []byte {
	dst = strconv.AppendUint(dst, n, 10)
	dst = append(dst, ' ')
	dst = append(dst, noun...)
	if n != 1 {
		dst = append(dst, 's')
	}
	return dst
}

// Lengths in seconds.
const (
	minute = 60
	hour   = 60 * minute
	day    = 24 * hour
)

// inLargestUnit converts seconds to the largest unit that divides them. A single day stays 24 hours, which is harder to
// mistake for a calendar day.
func inLargestUnit(seconds int64) (count int64, unit string) {
	switch {
	case seconds > day && seconds%day == 0:
		return seconds / day, "day"
	case seconds%hour == 0:
		return seconds / hour, "hour"
	case seconds%minute == 0:
		return seconds / minute, "minute"
	}
	return seconds, "second"
}

// Duration spells a number of seconds for a config file, such as 90s, 24h or 2d.
func Duration(seconds int64) string {
	count, unit := inLargestUnit(seconds)
	return strconv.FormatInt(count, 10) + unit[:1]
}

// AppendPer appends a window's length for a sentence, such as "per minute" or "per 2 days".
func AppendPer(dst []byte, seconds uint32) []byte {
	dst = append(dst, "per "...)

	count, unit := inLargestUnit(int64(seconds))
	if count == 1 {
		return append(dst, unit...)
	}
	return AppendCount(dst, uint64(count), unit)
}

// RateWindow spells the window in a rate such as 100/m, 100/2d or 100/month.
func RateWindow(limit quota.LimitName) string {
	if limit.Period.Unit != quota.NoUnit {
		return limit.Period.Unit.String()
	}

	seconds := int64(limit.ResetSeconds)
	if count, unit := inLargestUnit(seconds); count == 1 {
		return unit[:1]
	}
	return Duration(seconds)
}

// ReportWindow spells a window for a consumer's usage report, such as 1m, 48h or month. Clients parse it, so it never
// has days.
func ReportWindow(limit quota.LimitName) string {
	if limit.Period.Unit != quota.NoUnit {
		return limit.Period.Unit.String()
	}

	seconds := int64(limit.ResetSeconds)
	if seconds%hour == 0 {
		return strconv.FormatInt(seconds/hour, 10) + "h"
	}
	return Duration(seconds)
}

// AdminWindow spells a window as the admin API selects it, which is by calendar unit or by a number of seconds.
func AdminWindow(limit quota.LimitName) string {
	if limit.Period.Unit != quota.NoUnit {
		return limit.Period.Unit.String()
	}
	return strconv.Itoa(int(limit.ResetSeconds))
}
