package node

// LabelValues implements admin.Quotas.
func (c control) LabelValues(key, label string, visible func(product string) bool) (map[string]bool, bool) {
	return c.n.store.LabelValues(key, label, visible)
}
