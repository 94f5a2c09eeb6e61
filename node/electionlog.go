package node

import "github.com/baton-ha/baton/raftify/core"

// electionEvent logs an event of the election, so that an operator can follow it.
func (n *Node) electionEvent(e core.Event) {
	log := n.log.With().Uint64("term", uint64(e.Term)).Logger()
	switch e.Kind {
	case core.EventBootstrapped:
		log.Info().Uint64("config", e.Cfg.Ver).Msg("first configuration of the cluster adopted")
	case core.EventJoined:
		log.Info().Uint64("config", e.Cfg.Ver).Msg("joined the cluster as a learner")
	case core.EventReconfigured:
		log.Warn().Uint64("config", e.Cfg.Ver).Str("member", string(e.Peer)).Str("change",
			e.Detail).Msg("membership changed by this leader")
	case core.EventJoinRefused:
		// raftify logs a warning, at a limited rate
		log.Debug().Str("member", string(e.Peer)).Str("why", e.Detail).Msg("request to join refused")
	case core.EventAwaitsMembers: // raftify logs a warning
	case core.EventAlarm:
		n.metrics.alarms.Inc()
		log.Error().Msg(e.Detail)
	case core.EventTerm:
		log.Debug().Str("why", e.Detail).Msg("new term")
	case core.EventRole:
		log.Info().Str("role", e.Role.String()).Str("why", e.Detail).Msg("role")
	case core.EventElected:
		n.metrics.elected.Inc()
		log.Info().Msg("elected by a majority, the takeover begins")
	case core.EventStepDown:
		log.Warn().Str("why", e.Detail).Msg("stepping down")
	case core.EventLeader:
		log.Info().Str("leader", string(e.Peer)).Msg("leader")
	case core.EventVoteGranted:
		log.Info().Str("to", string(e.Peer)).Msg("vote granted")
	case core.EventVoteRefused:
		log.Debug().Str("to", string(e.Peer)).Str("why", e.Detail).Msg("vote refused")
	case core.EventTransfer:
		log.Info().Str("peer", string(e.Peer)).Str("what", e.Detail).Msg("leadership transfer")
	case core.EventConfig:
		log.Info().Uint64("config", e.Cfg.Ver).Msg("configuration")
	case core.EventExitNotice:
		log.Info().Str("peer", string(e.Peer)).Uint64("boot",
			e.Seq).Msg("its supervisor reports that this run has ended")
	case core.EventSuspected:
		log.Info().Str("peer", string(e.Peer)).Msg("the leader's host refuses connections")
	case core.EventFitness:
		if n.health.Stopping() {
			break
		}
		log.Warn().Str("fitness", e.Detail).Msg("fitness to lead")
	case core.EventStale:
		n.metrics.alarms.Inc()
		log.Error().Str("why", e.Detail).Msg("this data folder can never be used again")
	case core.EventLeave:
		log.Info().Str("leader", string(e.Peer)).Str("why_not", e.Detail).Msg("answer to this node's request to leave")
	// the end of the takeover is logged instead; rounds belong to reads; a node has no register
	case core.EventLeading, core.EventRound, core.EventRegister:
	}
}
