package quota

// A key's budget is a total that never renews. All budgets are the callers of one rule, each with a window that
// outlasts its key and stores its own limit. Like a cap, a budget is decided only in the log and remembers no
// rejection, so an increase applies to the next request. Like a balance, it keeps a request's units reserved until it
// has been served, which lists them as lost if the node fails.
//
// Budgets need VersionBudgets.

const (
	// Budgets is the name under which the state keeps the budgets' rule. No API can have it.
	Budgets = "/budgets"
	// BudgetEndpoint is the Endpoint of that rule. No route's ID can be the same.
	BudgetEndpoint = "budget:"
	// budgetSeconds is the length of a budget's window, which is a century.
	budgetSeconds = 100 * 365 * 24 * 3600
)

// budgetLimit has a Max of 0, so a key whose budget was deleted is rejected.
var budgetLimit = Limit{
	Endpoint:     BudgetEndpoint,
	ResetSeconds: budgetSeconds,
	By:           ByKey,
	MaxCallers:   MaxMaxCallers,
	AdmittedOnly: true,
	AfterAuth:    true,
}

// IsBudget reports whether the limit is the one that holds the keys' budgets.
func (l *Limit) IsBudget() bool { return !l.Fixed && l.Endpoint == BudgetEndpoint }

// Budget is the state of a key's budget.
type Budget struct {
	// Used includes Reserved, which running requests hold, and Lost, which requests held when their node failed.
	Units, Used, Reserved, Lost uint64
}

// SetBudget creates the budget of the keys that Caller.CallerBy identifies by id, or changes it and keeps its count. It
// returns true if that has added the rule of Budgets.
func (s *State) SetBudget(id string, units uint64) (first bool) {
	first = s.find(Budgets, budgetLimit.Name()) == nil
	if first {
		s.SetLimits(Budgets, []Limit{budgetLimit}, Budgets)
	}

	r := s.find(Budgets, budgetLimit.Name())
	caller := DigestOf(r.seed, []byte(id))
	s.spares.free()
	c := s.getCounter(r, caller)
	if c == nil {
		c = &counter{epoch: r.epoch, rule: r, caller: caller}
	}

	c.open(s, 0)
	c.window.limitValue = units
	s.storeCounter(c)
	return first
}

// DeleteBudget frees a budget's state, if there is any.
func (s *State) DeleteBudget(id string) {
	r := s.find(Budgets, budgetLimit.Name())
	if r == nil {
		return
	}
	if c := r.peek(DigestOf(r.seed, []byte(id))); c != nil {
		s.remove(r, callerEnd{c.indexed, c.caller})
	}
}

// Budget returns a budget as of cluster time now, or of the latest command if that is later.
func (s *State) Budget(id string, now int64) (b Budget, ok bool) {
	deployed, _ := s.owners.Get(Budgets)
	if deployed == nil {
		return b, false
	}

	r := deployed.rules[0]
	c := r.peek(DigestOf(r.seed, []byte(id)))
	if c == nil {
		return b, false
	}

	w := &c.window
	gone := s.heldByGone(c, max(now, s.now))
	b = Budget{Units: w.limitValue, Used: w.used, Lost: w.lost + gone}
	for _, l := range w.leases {
		b.Reserved += l.reserved
	}
	b.Reserved -= gone
	return b, true
}

// mayReturn returns the reserved units that may still come back. A budget doesn't wait for a silent node, because its
// window never ends.
func (c *counter) mayReturn(s *State) (n uint64) {
	if c.kind() != KindBudget {
		return c.window.reserved(s)
	}

	for _, l := range c.window.leases {
		if !s.isGone(l.holder, s.now) {
			n += l.reserved
		}
	}
	return n
}
