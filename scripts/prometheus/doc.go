// Package prometheus tests the alert rules in this directory and the dashboard in scripts/grafana against the
// metrics that a node exports.
package prometheus
