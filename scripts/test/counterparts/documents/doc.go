// Package documents tests the VALIDATE plugin against third-party OpenAPI documents. Each operation gets one
// valid request and several that contain a single invalid value.
package documents
