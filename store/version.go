package store

// Version tells a reader which of its earlier results are still valid. Its fields can only be compared for equality.
type Version struct {
	// Applied changes with every command, and Deployed whenever the live APIs change or a backup is restored.
	Applied, Deployed uint64
	// Audited changes with every action in the audit log, such as a top-up or a change to a consumer.
	Audited *Audit
}

// Version returns the version of this replica's state.
func (s *Store) Version() Version {
	return read(s, func(st *state) Version {
		v := Version{Applied: st.applied, Deployed: s.DeployedIndex()}
		if n := len(st.audit); n > 0 {
			v.Audited = &st.audit[n-1]
		}
		return v
	})
}
