// Package statuspage contains the status page that every node serves at / on its API port. The page shows the leader
// and its lease, each member's replication progress, the latest blocks and transactions, the leadership history, the
// application's maps, and a search box. A second page, at /docs, renders the OpenAPI document.
//
// The page consists of HTML, CSS and JavaScript modules, which are embedded unmodified. There is no framework and no
// build step, and the browser loads nothing from other servers.
//
// # Data
//
// The page uses only the API of the node that serves it: GET /v1/events?cluster=1 for live updates, GET /v1/leaders
// and GET /v1/recent for the initial data, /v1/maps for the data view, and /v1/blocks, /v1/transactions and
// /v1/accounts for searches.
//
// The verdict and the title are valid only while cluster events arrive. After four seconds without such an event, they
// become UNKNOWN, and the page keeps reconnecting and links to the other nodes' pages. If the node no longer has the
// page's latest block when it is back, the page reloads itself, because the chain may have been replaced.
//
// # Security
//
// Strings from the chain are untrusted, so the page inserts them only as text ([textContent]). The response headers
// forbid inline scripts and styles, creating HTML from strings (Trusted Types), framing, and connections to other
// servers. The page is read-only. If the node requires a token, the page asks for it, and keeps it in sessionStorage.
//
// # Caching
//
// The browser revalidates every file on each load (no-cache), and an ETag avoids downloading unchanged files. The HTML
// and the scripts therefore always match, even after an upgrade.
//
// node/test/browser tests the page in a real browser against real nodes.
//
// [textContent]: https://developer.mozilla.org/docs/Web/API/Node/textContent
package statuspage
