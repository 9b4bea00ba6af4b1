package report

// Add adds the counts of another round.
func (c *Counts) Add(other Counts) {
	c.Offered += other.Offered
	c.Admitted += other.Admitted
	c.Rejected += other.Rejected
	c.Undecided += other.Undecided
	c.Failed += other.Failed
	c.Unknown += other.Unknown
	c.Unsent += other.Unsent
}

// Add adds the findings for other counters of the same limit. It weights Used by the number of windows, and
// ignores a side that rejected nothing.
func (e *Exactness) Add(other Exactness) {
	switch {
	case e.Used == 0:
		e.Used = other.Used
	case other.Used > 0:
		e.Used = (e.Used*float64(e.Windows) + other.Used*float64(other.Windows)) / float64(e.Windows+other.Windows)
	}
	e.Windows += other.Windows
	e.Counters += other.Counters
	e.Over += other.Over
	e.Early += other.Early
	e.Late += other.Late
}

// Add counts a caller and the units that it lost.
func (g *LossGroup) Add(loss uint64) {
	g.Callers++
	g.Units += loss
	g.Most = max(g.Most, loss)
}

// Add adds the nodes' activity in another round.
func (c *Cluster) Add(other *Cluster) {
	c.LogEntries += other.LogEntries
	c.DiskBytes += other.DiskBytes
	c.PeakMemory = max(c.PeakMemory, other.PeakMemory)
	for way, n := range other.Decisions {
		c.Decisions[way] += n
	}
}
