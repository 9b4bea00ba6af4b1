// Package e2e provides the clients, specs and fake backends that a node's black-box tests share. The tests are in its
// subdirectories, one per subject, and start their clusters with package nodetest.
package e2e
