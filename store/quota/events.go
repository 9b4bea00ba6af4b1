package quota

// Event says that a window has reached one of the condition's Alerts. An Event with Percent
// 0 says that callers beyond Condition.MaxCallers now share a counter.
type Event struct {
	Domain string
	Name   LimitName
	// Caller is the caller of the counter; zero for a condition of all calls. Shared is
	// true for the counter that callers beyond Condition.MaxCallers share.
	Caller Digest
	Shared bool
	// Percent is the reached alert; 0 if there is none.
	Percent uint8
	// Used is the number of used units of the maximum Max, without leased units.
	Used, Max uint64
	// Window is the serial of the window. Ends is its end, in cluster time, ms.
	Window, Ends int64
}

// alert adds an event for each alert that the window has reached, once for each.
func (s *State) alert(c *counter) {
	s.watchUnits(c)
	w := &c.window
	for i, percent := range c.rule.limit.Alerts {
		if s.version < Third || w.alerted&(1<<i) != 0 || !c.running(s.now) || c.isShared() && w.max() == 0 || !reached(w.used, w.max(), percent) {
			continue
		}
		w.alerted |= 1 << i
		s.addEvent(c, percent)
	}
}

func (s *State) addEvent(c *counter, percent uint8) {
	w := &c.window
	s.events = append(s.events, Event{
		Domain: c.rule.domain, Name: c.rule.limit.Name(), Caller: c.caller, Shared: c.shared,
		Percent: percent, Used: w.used, Max: w.max(), Window: w.windowID, Ends: w.ends,
	})
}

// reached reports whether used is at least that percentage of most.
func reached(used, most uint64, percent uint8) bool {
	return used/100 >= most || used*100 >= most*uint64(percent) // the first comparison keeps the products from overflowing
}

// TakeEvents returns the events since the last call of TakeEvents.
func (s *State) TakeEvents() []Event {
	list := s.events
	s.events = nil
	return list
}
