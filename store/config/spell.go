package config

import (
	"fmt"
	"strconv"

	"github.com/tollgate/tollgate/store/quota"
)

// SpellLimit describes a limit in words, such as "100 per minute, shared by all callers". most is the value to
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
		text += fmt.Sprintf(" per calendar %s in %s", p.Unit, p.Zone)
	default:
		text += " " + spellWindow(l.ResetSeconds)
	}
	if l.IsBucket() {
		text += fmt.Sprintf(" in bursts of %d", l.Burst)
	}
	switch l.By {
	case quota.ByAll:
		text += ", shared by all callers"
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
		return "per second"
	case seconds == minute:
		return "per minute"
	case seconds == hour:
		return "per hour"
	case seconds > day && seconds%day == 0:
		return fmt.Sprintf("per %d days", seconds/day)
	case seconds%hour == 0:
		return fmt.Sprintf("per %d hours", seconds/hour)
	case seconds%minute == 0:
		return fmt.Sprintf("per %d minutes", seconds/minute)
	}
	return fmt.Sprintf("per %d seconds", seconds)
}
