package quota

// Event reports that a window has reached one of its limit's Alerts. If Percent is 0, it reports instead that
// callers beyond Limit.MaxCallers have started to use the overflow counter.
type Event struct {
	Owner string
	Name  LimitName
	// Caller is zero for a limit-wide counter. Shared marks the overflow counter, and is unrelated to regions.
	Caller Digest
	Shared bool
	// Percent is the threshold that was reached.
	Percent uint8
	// Used does not include leased units. From VersionRefunds on, an alert states only settled units, and Used may
	// be less than Max at 100%; see alertRejection.
	Used, Max uint64
	// Window is the window's ID, and Ends is its end in cluster time, in ms.
	Window, Ends int64
	// Low is set if the event is about a balance instead. Window is then unique to the event, and the fields from
	// Shared to Max are zero.
	Low *LowBalance
}

// usageChanged reacts to a change in a window's usage or limit. It asks other regions for units if the window is
// running low, and emits the alerts that are due.
func (s *State) usageChanged(c *counter) {
	s.watchUnits(c)
	if s.hasAlerts(c) {
		s.alertThresholds(c)
	}
}

// hasAlerts reports whether the counter's window can emit alerts.
func (s *State) hasAlerts(c *counter) bool {
	if len(c.rule.limit.Alerts) == 0 || s.version < VersionCallers || !c.running(s.now) {
		return false
	}
	return !c.spansRegions() || c.window.max() > 0 // a region may have no share
}

// alertThresholds emits one event for each threshold that the window has newly reached.
func (s *State) alertThresholds(c *counter) {
	w := &c.window
	used := w.used
	if s.version >= VersionRefunds {
		used = w.settled()
	}
	if used == 0 && w.inherited > 0 { // the limit may be 0 only because no request has shown the caller's plan yet
		return
	}

	for i, percent := range c.rule.limit.Alerts {
		if reached(used, w.max(), percent) {
			s.alertOnce(c, i, used)
		}
	}
}

// alertRejection emits the alert for 100% if settled usage is to blame for rejecting a request of that cost. A limit
// whose requests cost more than one unit starts rejecting them before it is used up, so it may never reach 100%.
func (s *State) alertRejection(c *counter, units uint32) {
	alerts := c.rule.limit.Alerts
	if s.version < VersionRefunds || !s.hasAlerts(c) || alerts[len(alerts)-1] != 100 {
		return
	}

	// needed is the window's usage with this request, if all running requests returned their reservations.
	w := &c.window
	settled := w.settled()
	mayReturn := w.reserved(s) - w.stranded(s)
	needed := minus(w.used, mayReturn) + uint64(units)

	// Settled usage is not to blame if only reservations keep the request out, or if the request would not fit even
	// without that usage, because it exceeds the whole limit or what lost and inherited units leave of it.
	fitsOnceSettled := needed <= w.max()
	fitsWithoutSpending := minus(needed, settled) <= w.globalMax()
	if fitsOnceSettled || !fitsWithoutSpending || settled == 0 {
		return
	}

	s.alertThresholds(c) // so that the events are in ascending order
	s.alertOnce(c, len(alerts)-1, settled)
}

// settled returns the units that the caller is known to have spent, which excludes reserved, lost and inherited ones.
func (w *window) settled() uint64 {
	uncertain := w.lost
	for i := range w.leases {
		uncertain += w.leases[i].reserved
	}
	settled := minus(w.used, uncertain+w.inherited)

	if w.lost > 0 && w.served > 0 { // only the tally counts a report on a lease that was written off
		return max(settled, uint64(w.served))
	}
	return settled
}

// alertOnce emits the limit's ith alert, unless the window already has.
func (s *State) alertOnce(c *counter, i int, used uint64) {
	if c.window.alerted&(1<<i) == 0 {
		c.window.alerted |= 1 << i
		s.addEvent(c, c.rule.limit.Alerts[i], used)
	}
}

func (s *State) addEvent(c *counter, percent uint8, used uint64) {
	w := &c.window
	s.events = append(s.events, Event{
		Owner:   c.rule.owner,
		Name:    c.rule.limit.Name(),
		Caller:  c.caller,
		Shared:  c.isOverflow,
		Percent: percent,
		Used:    used,
		Max:     w.max(),
		Window:  w.windowID,
		Ends:    w.ends,
	})
}

// reached reports whether usage has reached the given percentage of the limit.
func reached(used, limit uint64, percent uint8) bool {
	return used/100 >= limit || used*100 >= limit*uint64(percent) // the first test guards against overflow
}

// TakeEvents returns and clears the pending events.
func (s *State) TakeEvents() []Event {
	list := s.events
	s.events = nil
	return list
}
