package server

// Routes returns the method and pattern of every registered route, including the status page's routes.
func (s *Server) Routes() (all [][2]string) {
	for _, r := range s.router.routes {
		all = append(all, [2]string{r.method, r.path})
	}
	return all
}

// Endpoints returns the method and path, and the summary, of every API route of a node with the added routes.
func Endpoints(added []ReadRoute) (all [][2]string) {
	s := &Server{}
	for _, r := range s.withRoutes(append(s.routes(nil), s.indexRoutes()...), added) {
		all = append(all, [2]string{r.method + " " + r.path, r.summary})
	}
	return all
}

// MapPageParams returns the name and the description of each parameter that selects a page of a map.
func MapPageParams() (all [][2]string) {
	for _, p := range mapPageParams {
		all = append(all, [2]string{p.name, p.doc})
	}
	return all
}
