// Package corpus imports realistic and malformed specs into a real node, and compares the results with those recorded
// in testdata. Run its tests with -update to record them again.
package corpus
