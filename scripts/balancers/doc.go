// Package balancers contains sample configurations for load balancers in front of Tollgate. The docs quote from
// them, and scripts/test/counterparts tests them with the real load balancers.
package balancers
