// Package page has the status page that every node serves at / of its API port. The page shows the leader and its
// lease, the progress of each member, the newest blocks and transactions, the history of leaders, and a search. The
// page at /docs shows the OpenAPI document.
//
// The page is HTML, CSS and JavaScript modules, embedded as they are. There is no framework and no build step, and the
// browser loads nothing from other servers.
//
// # Data
//
// The page uses only the API of the node that serves it: GET /v1/events?cluster=1 for live data, GET /v1/leaders and
// GET /v1/recent for the start, and /v1/blocks, /v1/transactions and /v1/accounts for the search. When the connection
// breaks, the page shows that, reconnects, and links to the pages of the other nodes.
//
// # Safety
//
// Text from the chain is untrusted. The page inserts it only as text ([textContent]). The headers forbid inline scripts
// and styles, HTML from strings (Trusted Types), frames, and connections to other servers. The page only reads, and has
// no login.
//
// # Caching
//
// The browser asks for each file every time (no-cache), and an ETag avoids the transfer. After an upgrade, document and
// scripts therefore always fit together.
//
// scripts/page-test runs the page in a real browser against real nodes.
//
// [textContent]: https://developer.mozilla.org/docs/Web/API/Node/textContent
package page
