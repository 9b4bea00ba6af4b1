// Package reference generates the tables in docs/ from declarations in the code. Each table is marked like
// this:
//
//	<!-- generated: settings id data-dir -->
//	…
//	<!-- end -->
//
// Its tests fail when a table is out of date. Run make docs to regenerate them.
package reference
