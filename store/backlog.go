package store

import "fmt"

// keyBacklog is the stable store key for the quota batches that the node could not commit before it stopped.
var keyBacklog = []byte("TollgateQuotaBacklog")

// Backlog returns what SaveBacklog has stored, which may be empty.
func (s *Store) Backlog() ([]byte, error) { return s.Stable(keyBacklog) }

// SaveBacklog durably replaces this node's uncommitted quota batches.
func (s *Store) SaveBacklog(backlog []byte) error {
	if err := s.SetStable(keyBacklog, backlog); err != nil {
		return fmt.Errorf("saving uncommitted quota usage: %w", err)
	}
	return nil
}
