package consumercsv

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/quantity"
)

// An import can't extend an expiry, so a misread date can't be corrected by importing again. Whatever has more than one
// reading is therefore an error.

var (
	// timeOfDay matches the end of a cell, such as "T10:00:00.000Z", " 3:04 PM" or " 10:00:00+02".
	timeOfDay = regexp.MustCompile(`(?i)(?:t|,? +(?:at +)?)` +
		`(\d\d?):(\d\d)(?::(\d\d)(?:[.,]\d+)?)? *([ap]m)?` + // hour, minute, second, AM or PM
		` *(?:z|utc|gmt)? *(?:([+-])(\d\d):?(\d\d)?(?: utc)?)?$`) // the zone's sign, hours and minutes
	yearFirst = regexp.MustCompile(`^(\d{4})(?:[-/.年년] ?(\d\d?)[-/.月월] ?(\d\d?)[.日일]?|(\d\d)(\d\d))$`)
	yearLast  = regexp.MustCompile(`^(\d\d?)([-/.]) ?(\d\d?)[-/.] ?(\d{4}|\d\d)$`)
	weekday   = regexp.MustCompile(`(?i)^(mon|tue|wed|thu|fri|sat|sun)[a-z]*,? +`)
	// unixTime matches seconds or milliseconds, and serialDay a spreadsheet's count of days in the years 1982 to 2173.
	unixTime  = regexp.MustCompile(`^(\d{10})(\d{3}|\.\d+)?$`)
	serialDay = regexp.MustCompile(`^[3-9]\d{4}([.,]\d+)?$`)
	duration  = regexp.MustCompile(`^\d{1,9}[smhd]$`)

	namedMonths = []string{"2 Jan 2006", "2 January 2006", "Jan 2 2006", "January 2 2006", "2 Jan 06"}
	punctuation = strings.NewReplacer(",", " ", ".", " ", "-", " ", "/", " ", "\u00a0", " ")
	neverWords  = []string{"never", "infinity", "unlimited", "0"}
)

// dateOrder is a set of the orders in which a column's dates may have their day and month.
type dateOrder uint8

const (
	dayFirst dateOrder = 1 << iota
	monthFirst
)

// splitTime separates a cell's date from the submatches of timeOfDay, which are nil if there is no time.
func splitTime(value string) (day string, clock []string) {
	value = strings.ReplaceAll(value, "\u202f", " ") // newer systems put this before AM and PM
	clock = timeOfDay.FindStringSubmatch(value)
	if clock == nil {
		return value, nil
	}
	return strings.TrimSuffix(value, clock[0]), clock
}

// number parses digits that a pattern has matched. An empty string is 0.
func number(digits string) int {
	n, _ := strconv.Atoi(digits)
	return n
}

// orderOf returns the order that a cell proves its column to have, if any.
func orderOf(value string) dateOrder {
	day, _ := splitTime(value)
	switch m := yearLast.FindStringSubmatch(day); {
	case m == nil:
	case number(m[3]) > 12:
		return monthFirst
	case number(m[1]) > 12 || m[2] == ".":
		return dayFirst
	}
	return 0
}

// readDay parses a date without a time. It returns the zero time if the text is not a date.
func readDay(text string, order dateOrder) (_ time.Time, ambiguous bool) {
	var year, month, day int
	if m := yearFirst.FindStringSubmatch(text); m != nil {
		year = number(m[1])
		month = number(m[2] + m[4])
		day = number(m[3] + m[5])
	} else if m := yearLast.FindStringSubmatch(text); m != nil {
		day = number(m[1])
		month = number(m[3])
		year = number(m[4])
		if len(m[4]) == 2 {
			year += 2000
		}
		if order == monthFirst {
			day, month = month, day
		} else if order != dayFirst && day != month {
			return time.Time{}, true
		}
	} else {
		text = strings.Join(strings.Fields(punctuation.Replace(weekday.ReplaceAllString(text, ""))), " ")
		for _, layout := range namedMonths {
			if t, err := time.Parse(layout, text); err == nil {
				return t, false
			}
		}
	}

	if t := time.Date(year, time.Month(month), day, 0, 0, 0, 0, time.UTC); t.Day() == day && int(t.Month()) == month {
		return t, false
	}
	return time.Time{}, false
}

// sinceMidnight converts the submatches of timeOfDay to an offset from 00:00 UTC.
func sinceMidnight(m []string) (_ time.Duration, ok bool) {
	if m == nil {
		return 0, true
	}

	hour := number(m[1])
	minute := number(m[2])
	second := number(m[3])
	zone := 60*number(m[6]) + number(m[7])
	ok = hour < 24 && minute < 60 && second < 60 && zone <= 14*60 && (m[4] == "" || hour <= 12)

	if m[4] != "" {
		hour %= 12
		if strings.EqualFold(m[4], "pm") {
			hour += 12
		}
	}
	if m[5] == "-" {
		zone = -zone
	}
	return time.Duration((60*hour+minute-zone)*60+second) * time.Second, ok
}

// readExpiry converts a cell to the format of api.ConsumerRow.Expires. Times without a zone are in UTC.
func readExpiry(value string, order dateOrder) (expires, fault string) {
	var at time.Time
	switch {
	case isNull(value):
		return "", ""
	case slices.Contains(neverWords, strings.ToLower(value)) || strings.HasPrefix(value, "0000-00-00"):
		return api.Never, ""
	case duration.MatchString(quantity.Ungroup(value)):
		return value, ""
	case unixTime.MatchString(value):
		seconds, _ := strconv.ParseInt(value[:10], 10, 64)
		at = time.Unix(seconds, 0)
	case serialDay.MatchString(value):
		days, _ := strconv.ParseFloat(strings.Replace(value, ",", ".", 1), 64)
		const unixEpoch = 25569
		at = time.Unix(int64((days-unixEpoch)*86400+0.5), 0)
	default:
		text, clock := splitTime(value)
		day, ambiguous := readDay(text, order)
		if ambiguous {
			return "", fmt.Sprintf("is %s, and the column does not show whether the day or the month comes first: "+
				"format its dates as YYYY-MM-DD", quoted(value))
		}

		offset, ok := sinceMidnight(clock)
		if day.IsZero() || !ok {
			return "", fmt.Sprintf("is %s, which is not a date: write 2030-06-30, 2030-06-30T12:00:00Z or never", quoted(value))
		}
		if day.Year() == 9999 { // how databases say never
			return api.Never, ""
		}
		at = day.Add(offset)
	}

	return at.UTC().Format(time.RFC3339), ""
}

// expiryCell reads a cell of the expires column.
func (rd *reader) expiryCell(value string, at position) (expires, fault string) {
	expires, fault = readExpiry(value, rd.order)
	if fault != "" && rd.list.KeepExpiries { // whether it matters depends on the keys that the cluster has
		rd.unreadExpiry = fmt.Sprintf("%s: %s", at, fault)
		return "", ""
	}
	if t, err := time.Parse(time.RFC3339, expires); err == nil && !t.After(time.Now()) {
		rd.expired.add(at)
	}
	return expires, fault
}

// UnreadExpiry is a consumer with an expiry cell that is not a date. That is harmless if the keys exist already.
type UnreadExpiry struct {
	ID string
	// SHA256 lists the keys in the rows with such a cell, and Fault describes the first cell.
	SHA256 []string
	Fault  string
}

// addUnreadExpiry records the current row's keys if its expiry is unreadable.
func (rd *reader) addUnreadExpiry(c api.ConsumerRow) {
	if rd.unreadExpiry == "" {
		return
	}

	i, known := rd.unreadByID[c.ID]
	if !known {
		i = len(rd.list.UnreadExpiries)
		rd.unreadByID[c.ID] = i
		rd.list.UnreadExpiries = append(rd.list.UnreadExpiries, UnreadExpiry{ID: c.ID, Fault: rd.unreadExpiry})
	}
	rd.list.UnreadExpiries[i].SHA256 = append(rd.list.UnreadExpiries[i].SHA256, c.SHA256...)
}

// mergeExpiries records the expiry of the keys in a further row of a consumer, before they are added to the first.
func mergeExpiries(first, further *api.ConsumerRow) {
	if first.ExpiresByKey == nil && (first.Expires == further.Expires || first.SHA256 == nil) {
		first.Expires = further.Expires
		return
	}

	if first.ExpiresByKey == nil {
		first.ExpiresByKey = map[string]string{}
	}
	for _, c := range []*api.ConsumerRow{first, further} {
		for _, sum := range c.SHA256 {
			if c.Expires != "" {
				first.ExpiresByKey[sum] = c.Expires
			}
		}
	}
	first.Expires = ""
}

// reviewExpiries warns about expiries in the past.
func (rd *reader) reviewExpiries() {
	keys := "the keys"
	if rd.list.KeepExpiries {
		keys = "any new keys in the row"
	}
	if t := rd.expired; t.count > 0 {
		rd.warn("%s: this expiry has passed, so %s will be rejected (%s like this)", t.first, keys, cli.Plural(t.count, "row"))
	}
}
