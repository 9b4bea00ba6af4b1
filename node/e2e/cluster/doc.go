// Package cluster tests membership, failover, shutdown, clock skew, backups and regions on real clusters.
package cluster
