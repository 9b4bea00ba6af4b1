package regions

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

const (
	// lookInterval is the time between two looks whether there is something to say.
	lookInterval = 100 * time.Millisecond
	// responseTimeout is how long another region may take to answer.
	responseTimeout = 2 * time.Second
	// recallWithin is how long an answer waits for units that nodes hold, or for the begin of a window. Nodes need some
	// ms, unless one is lost.
	recallWithin = 200 * time.Millisecond
	recallLook   = 2 * time.Millisecond
)

// Log is the log of this region.
type Log interface {
	State
	// Region returns the name that the log has for this region. It is empty if the log does not know all linked
	// regions.
	Region(linked []string) string
	// Leads reports whether this node leads. Only the leader asks and answers. It is called under the lock of the
	// state machine, too.
	Leads() bool
	// Known reports whether all members know entries about regions.
	Known() bool
	// Apply puts an entry into the log, and returns the answer to the question in it.
	Apply(context.Context, quota.RegionEntry) (quota.TransferResponse, error)
}

// Links bring messages to other regions.
type Links interface {
	// Regions returns the names of the other regions.
	Regions() []string
	Send(ctx context.Context, region string, message []byte) ([]byte, error)
}

// Service runs a Desk.
type Service struct {
	coordinator *Coordinator
	log         Log
	links       Links
	self        string
	logger      *slog.Logger

	// wake has a value for each region when there is something to ask.
	wake map[string]chan struct{}

	ctx  context.Context
	stop context.CancelFunc
	wg   sync.WaitGroup
}

// Open starts a Service for the region self.
func Open(self string, log Log, links Links, logger *slog.Logger) *Service {
	s := &Service{coordinator: NewCoordinator(self, links.Regions(), log), log: log, links: links, self: self, logger: logger, wake: map[string]chan struct{}{}}
	s.ctx, s.stop = context.WithCancel(context.Background())
	for _, name := range links.Regions() {
		s.wake[name] = make(chan struct{}, 1)
	}
	s.wg.Go(s.run)
	for _, name := range links.Regions() {
		s.wg.Go(func() { s.talk(name) })
	}
	return s
}

// Close ends the service. It is idempotent.
func (s *Service) Close() {
	s.stop()
	s.wg.Wait()
}

// Want notes counters that need units. It does not block, and may be called under the lock of the state machine.
func (s *Service) Want(list []quota.Want) {
	if !s.log.Leads() {
		return
	}
	s.coordinator.Want(list, time.Now())
	for _, ch := range s.wake {
		wakeUp(ch)
	}
}

func wakeUp(ch chan struct{}) {
	select {
	case ch <- struct{}{}:
	default: // one is pending already
	}
}

// run names the region in the log, and settles what no other region can be asked for.
func (s *Service) run() {
	tick := time.NewTicker(lookInterval)
	defer tick.Stop()
	for s.ctx.Err() == nil {
		if s.log.Leads() && s.log.Known() {
			if !s.isNamed() {
				s.apply(&quota.RegionEntry{Self: s.self, Linked: s.links.Regions()})
			}
			s.apply(s.coordinator.Settled(time.Now()))
		}
		select {
		case <-tick.C:
		case <-s.ctx.Done():
		}
	}
}

// isNamed reports whether the log knows this region and those around it.
func (s *Service) isNamed() bool { return s.log.Region(s.links.Regions()) == s.self }

// apply puts an entry into the log. If that fails, the next question brings its answer again.
func (s *Service) apply(e *quota.RegionEntry) {
	if e == nil {
		return
	}
	ctx, cancel := context.WithTimeout(s.ctx, responseTimeout)
	defer cancel()
	if _, err := s.log.Apply(ctx, *e); err != nil && s.ctx.Err() == nil {
		s.logger.Warn("an entry about other regions did not come into the log; it is repeated", "error", err)
	}
}

// talk asks and tells another region.
func (s *Service) talk(to string) {
	tick := time.NewTicker(lookInterval)
	defer tick.Stop()
	failing := false
	for s.ctx.Err() == nil {
		if s.log.Leads() && s.isNamed() {
			if q := s.coordinator.Next(to, time.Now()); q != nil {
				err := s.ask(q)
				if failed := err != nil; failed != failing && s.ctx.Err() == nil {
					failing = failed
					if failed {
						s.logger.Warn("another region does not answer: its units stay there", "region", to, "error", err)
					} else {
						s.logger.Info("another region answers again", "region", to)
					}
				}
				continue
			}
		}
		select {
		case <-tick.C:
		case <-s.wake[to]:
		case <-s.ctx.Done():
		}
	}
}

func (s *Service) ask(q *Outgoing) error {
	ctx, cancel := context.WithTimeout(s.ctx, responseTimeout)
	defer cancel()
	reply, err := s.links.Send(ctx, q.To, q.Message)
	e, err := s.coordinator.Responded(q, reply, err, time.Now())
	s.apply(e)
	return err
}

// ErrNotReady means that the region's log does not know its name yet.
var ErrNotReady = errors.New("this region is not ready yet: try again")

// Respond answers the message of another region. Only the leader can.
func (s *Service) Respond(ctx context.Context, from string, message []byte) ([]byte, error) {
	if !s.isNamed() {
		return nil, ErrNotReady
	}
	e, err := s.coordinator.Asked(from, message)
	if err != nil || e == nil {
		return s.coordinator.Reply(from, nil, quota.TransferResponse{}), err
	}
	if err := s.recall(ctx, e); err != nil {
		return nil, err
	}
	a, err := s.log.Apply(ctx, *e)
	if err != nil {
		return nil, err
	}
	return s.coordinator.Reply(from, e.Ask, a), nil
}

// recall has nodes give back what the question in e needs, and waits until there is no more to come.
func (s *Service) recall(ctx context.Context, e *quota.RegionEntry) error {
	if first := s.coordinator.Recall(e); first != nil {
		if _, err := s.log.Apply(ctx, *first); err != nil {
			return err
		}
	}
	look := time.NewTicker(recallLook)
	defer look.Stop()
	for end := time.Now().Add(recallWithin); s.coordinator.Waits(e) && time.Now().Before(end); {
		select {
		case <-look.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}
