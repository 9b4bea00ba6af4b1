package store

import (
	"time"

	"github.com/tollgate/tollgate/store/catalog"
)

// now reads the node's clock.
func (s *Store) now() time.Time {
	if s.cfg.Clock == nil {
		return time.Now()
	}
	return s.cfg.Clock()
}

// rotationTime returns the time for catalog.State.ContinueKey. Below Level9, a rotation ignores expiries.
func (s *state) rotationTime() time.Time {
	if s.level < Level9 {
		return time.Time{}
	}
	return time.UnixMilli(s.quota.Now())
}

// ConsumersFor returns the consumers with this ID that may call an API; see catalog.State.ConsumersFor.
func (s *Store) ConsumersFor(owner, id string) []*catalog.Consumer {
	return read(s, func(st *state) []*catalog.Consumer { return st.catalog.ConsumersFor(owner, id) })
}

// ExpiringKeys finds the keys whose warning is due, without blocking updates; see catalog.State.ExpiringKeys.
func (s *Store) ExpiringKeys(stage catalog.Notice, now time.Time, n int) (due []catalog.ExpiringKey, next catalog.Expiry) {
	return s.machine.catalog().ExpiringKeys(stage, now, n)
}

// ExpiryVersion tells a caller of ExpiringKeys whether it needs to look again. Read it before the call.
func (s *Store) ExpiryVersion() catalog.ExpiryVersion {
	return s.machine.callers.Load().ExpiryVersion()
}

// OnKeyExpiring sets the function that is called, once per key, when the log records the warning about its expiry. It
// must not block.
func (s *Store) OnKeyExpiring(notify func(catalog.ExpiringKey)) { s.machine.expiring.Store(&notify) }

// observeKeys reports the key that a successful consumer command has published a warning about, if any.
func (m *machine) observeKeys(c *catalog.ConsumerCommand) {
	notify := m.expiring.Load()
	if notify == nil || c.Notice != catalog.NoticePublished {
		return
	}
	for _, k := range m.state.catalog.Consumer(c.Owner, c.ID).Keys {
		if k.Prefix == c.Prefix {
			(*notify)(catalog.ExpiringKey{Owner: c.Owner, Consumer: c.ID, Prefix: k.Prefix, Expires: k.Expires()})
		}
	}
}
