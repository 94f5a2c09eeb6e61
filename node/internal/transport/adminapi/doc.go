// Package adminapi defines the JSON requests and responses of the admin socket. Types that also appear in the HTTP API
// are in node/api, whose conventions apply here too.
//
// Commands print these types and nodes exchange some of them, so fields may be added but not renamed.
package adminapi
