package server

// Routes returns the method and the pattern of each route that the server has registered, those of the page included.
func (s *Server) Routes() (all [][2]string) {
	for _, r := range s.router.routes {
		all = append(all, [2]string{r.method, r.path})
	}
	return all
}
