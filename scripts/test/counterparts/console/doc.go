// Package console tests a real cluster's web console in Chromium, using the keyboard wherever a user could. The
// tests are skipped if Chromium is not installed. Pass -pictures DIR to save a screenshot of every page.
package console
