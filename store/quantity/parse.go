package quantity

import (
	"math"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// This file lets commands, settings and the admin API read what a config file can spell. They also accept a few forms
// that it can't, such as 1h30m.

var groupedDigits = regexp.MustCompile(`^[0-9]+(_[0-9]+)+`)

// Ungroup removes the underscores from the number at the start of a string, as in 10_000 or 3_600s.
func Ungroup(text string) string {
	digits := groupedDigits.FindString(text)
	return strings.ReplaceAll(digits, "_", "") + text[len(digits):]
}

// ParseDuration is like time.ParseDuration, but also accepts days and grouped digits, as in 7d or 3_600s.
func ParseDuration(text string) (_ time.Duration, ok bool) {
	text = Ungroup(text)
	number, inDays := strings.CutSuffix(text, "d")
	if !inDays {
		d, err := time.ParseDuration(text)
		return d, err == nil
	}

	const maxDays = math.MaxInt64 / int64(day*time.Second)
	days, err := strconv.ParseInt(number, 10, 64)
	if err != nil || days < -maxDays || days > maxDays {
		return 0, false
	}
	return time.Duration(days) * day * time.Second, true
}

// BareWindow returns the length of a window that needs no number, as in 100/m. A bare d is not among them, because it
// could also mean the calendar day.
func BareWindow(text string) (_ time.Duration, ok bool) {
	switch text {
	case "s", "second":
		return time.Second, true
	case "m", "min":
		return time.Minute, true
	case "h":
		return time.Hour, true
	}
	return 0, false
}

// WindowForms describes what ParseWindow accepts, in words that can follow "must be".
const WindowForms = "a calendar unit such as day or month, or a duration such as s, 15m or 24h"

// ParseWindow parses a limit's window, which may also be a plain number of seconds. It sets either ResetSeconds or
// Period.Unit in the result.
func ParseWindow(text string) (window quota.LimitName, ok bool) {
	if unit, isCalendar := quota.ParseUnit(text); isCalendar && unit != quota.NoUnit {
		window.Period.Unit = unit
		return window, true
	}

	length, ok := BareWindow(text)
	if !ok {
		length, ok = ParseDuration(withShortUnit(text))
	}
	if !ok || length < time.Second || length%time.Second != 0 || length/time.Second > math.MaxUint32 {
		return window, false
	}
	window.ResetSeconds = uint32(length / time.Second)
	return window, true
}

// withShortUnit turns 60 and 60second into 60s, and 15min into 15m.
func withShortUnit(text string) string {
	unit := strings.TrimLeft(text, "0123456789_")
	switch number := strings.TrimSuffix(text, unit); unit {
	case "", "second":
		return number + "s"
	case "min":
		return number + "m"
	}
	return text
}
