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
	// pollInterval is how often the service checks for something to send.
	pollInterval = 100 * time.Millisecond
	// responseTimeout is how long to wait for another region's response.
	responseTimeout = 2 * time.Second
	// recallTimeout limits how long a response waits for recalled leases or for a window to begin. Nodes return
	// their leases within milliseconds unless one has failed.
	recallTimeout      = 200 * time.Millisecond
	recallPollInterval = 2 * time.Millisecond
)

// Log is this region's replicated log.
type Log interface {
	State
	// Region returns this region's name according to the log, or "" if the log doesn't list all linked regions
	// yet.
	Region(linked []string) string
	// Leads reports whether this node is the leader, which is the only node that talks to other regions. It may
	// be called with the state machine's lock held.
	Leads() bool
	// Known reports whether the feature level supports regions.
	Known() bool
	// Apply writes an entry to the log and returns the response to its transfer request.
	Apply(context.Context, quota.RegionEntry) (quota.TransferResponse, error)
}

// Links delivers messages to other regions.
type Links interface {
	// Regions returns the names of the other regions.
	Regions() []string
	Send(ctx context.Context, region string, message []byte) ([]byte, error)
}

// Service runs a Coordinator against the real log, links and clock.
type Service struct {
	coordinator *Coordinator
	log         Log
	links       Links
	self        string
	logger      *slog.Logger

	// wake signals each region's goroutine that there is something to send.
	wake map[string]chan struct{}

	ctx  context.Context
	stop context.CancelFunc
	wg   sync.WaitGroup
}

// Open starts a Service for the region self.
func Open(self string, log Log, links Links, logger *slog.Logger) *Service {
	s := &Service{
		coordinator: NewCoordinator(self, links.Regions(), log),
		log:         log,
		links:       links,
		self:        self,
		logger:      logger,
		wake:        map[string]chan struct{}{},
	}
	s.ctx, s.stop = context.WithCancel(context.Background())
	for _, name := range links.Regions() {
		s.wake[name] = make(chan struct{}, 1)
	}

	s.wg.Go(s.run)
	for _, name := range links.Regions() {
		s.wg.Go(func() { s.sendLoop(name) })
	}
	return s
}

// Close stops the service. It is idempotent.
func (s *Service) Close() {
	s.stop()
	s.wg.Wait()
}

// Want registers counters that need units. It doesn't block, and may be called with the state machine's lock
// held.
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
	default: // a wakeup is already pending
	}
}

// run records the region's name in the log, and settles the transfer requests that have no region left to ask.
func (s *Service) run() {
	tick := time.NewTicker(pollInterval)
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

// isNamed reports whether the log has this region's name and links.
func (s *Service) isNamed() bool { return s.log.Region(s.links.Regions()) == s.self }

// apply writes an entry to the log. A failure loses nothing, because the next transfer request gets the same
// response again.
func (s *Service) apply(e *quota.RegionEntry) {
	if e == nil {
		return
	}

	ctx, cancel := context.WithTimeout(s.ctx, responseTimeout)
	defer cancel()
	if _, err := s.log.Apply(ctx, *e); err != nil && s.ctx.Err() == nil {
		s.logger.Warn("cannot commit a log entry about other regions; retrying", "error", err)
	}
}

// sendLoop sends messages to one region until the service closes.
func (s *Service) sendLoop(to string) {
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()

	failing := false
	for s.ctx.Err() == nil {
		if s.log.Leads() && s.isNamed() {
			if out := s.coordinator.Next(to, time.Now()); out != nil {
				err := s.exchange(out)
				if failed := err != nil; failed != failing && s.ctx.Err() == nil {
					failing = failed
					if failed {
						s.logger.Warn("another region is unreachable; its units stay there", "region", to, "error", err)
					} else {
						s.logger.Info("another region is reachable again", "region", to)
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

func (s *Service) exchange(out *Outgoing) error {
	ctx, cancel := context.WithTimeout(s.ctx, responseTimeout)
	defer cancel()

	reply, err := s.links.Send(ctx, out.To, out.Message)
	entry, err := s.coordinator.Responded(out, reply, err, time.Now())
	s.apply(entry)
	return err
}

// ErrNotReady means that the region's name has not been recorded in its log yet.
var ErrNotReady = errors.New("this region is not ready yet: try again")

// Respond handles a message from another region. It must be called on the leader.
func (s *Service) Respond(ctx context.Context, from string, message []byte) ([]byte, error) {
	if !s.isNamed() {
		return nil, ErrNotReady
	}

	entry, err := s.coordinator.Asked(from, message)
	if err != nil || entry == nil {
		return s.coordinator.Reply(from, nil, quota.TransferResponse{}), err
	}

	if err := s.recall(ctx, entry); err != nil {
		return nil, err
	}
	response, err := s.log.Apply(ctx, *entry)
	if err != nil {
		return nil, err
	}
	return s.coordinator.Reply(from, entry.Ask, response), nil
}

// recall recalls the leases that e's transfer request needs, and waits for them to be returned.
func (s *Service) recall(ctx context.Context, e *quota.RegionEntry) error {
	if first := s.coordinator.Recall(e); first != nil {
		if _, err := s.log.Apply(ctx, *first); err != nil {
			return err
		}
	}

	poll := time.NewTicker(recallPollInterval)
	defer poll.Stop()
	for end := time.Now().Add(recallTimeout); s.coordinator.Waits(e) && time.Now().Before(end); {
		select {
		case <-poll.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}
