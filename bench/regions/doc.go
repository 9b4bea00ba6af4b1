// Package regions contains only tests. They run three clusters that share quotas over links with
// intercontinental latency. To reproduce the numbers in bench/SCALE.md, run `go test -run - -bench Regions
// -benchtime 1x`.
package regions
