package config

import (
	"fmt"
	"strconv"

	"github.com/tollgate/tollgate/store/quota"
)

// SpellLimit describes a limit in words, such as "100 a minute, all callers together". most is the value to
// show, which may be that of a plan.
func SpellLimit(l *quota.Limit, most uint64) string {
	text := strconv.FormatUint(most, 10)
	if l.Meter {
		text = "any number"
	}
	switch p := l.Period; {
	case l.InFlight:
		text += " at a time"
	case p.Unit != quota.NoUnit:
		text += fmt.Sprintf(" a calendar %s in %s", p.Unit, p.Zone)
	default:
		text += " " + spellWindow(l.ResetSeconds)
	}
	switch l.By {
	case quota.ByAll:
		text += ", all callers together"
	case quota.ByIP:
		text += ", per IP address"
	default:
		text += ", per " + string(l.By)
	}
	for i, r := range l.Regions {
		if i == 0 {
			text += ", shared by the regions"
		}
		text += " " + r.Name
	}
	if l.Shadow {
		text += ", in shadow mode"
	}
	return text
}

func spellWindow(seconds uint32) string {
	const minute, hour, day = 60, 3600, 86_400
	switch {
	case seconds == 1:
		return "a second"
	case seconds == minute:
		return "a minute"
	case seconds == hour:
		return "an hour"
	case seconds > day && seconds%day == 0:
		return fmt.Sprintf("in %d days", seconds/day)
	case seconds%hour == 0:
		return fmt.Sprintf("in %d hours", seconds/hour)
	case seconds%minute == 0:
		return fmt.Sprintf("in %d minutes", seconds/minute)
	}
	return fmt.Sprintf("in %d seconds", seconds)
}
