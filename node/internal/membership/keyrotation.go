package membership

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/consensus/keyring"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/node/internal/execution"
	"github.com/baton-ha/baton/node/internal/pkg/apierror"
	"github.com/baton-ha/baton/node/internal/pkg/pubsub"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

const (
	// keysInterval is how often the keyring is reconciled with the chain's list of processor keys.
	keysInterval = 250 * time.Millisecond
	// earlierKeysInterval is how often a node asks the members for earlier processor keys that it lacks. The interval
	// is long because those keys may no longer exist on any machine.
	earlierKeysInterval = 5 * time.Second
	// maxKeyCheckLag is how many blocks a node may be behind the leader before it stops checking its keys.
	maxKeyCheckLag = 50
	// sendKeyTimeout limits one round of sending a new key to the members, and distributeTimeout limits all rounds
	// together.
	sendKeyTimeout    = 2 * time.Second
	distributeTimeout = 5 * time.Second
	// rotateRetryDelay is the delay before a rotation request to the leader is retried.
	rotateRetryDelay = 100 * time.Millisecond
	// recoveryRotationTimeout is the timeout for one attempt to rotate the key after a disaster recovery.
	recoveryRotationTimeout = 10 * time.Second
	// recoveryVoters is how many voters a recovered cluster waits for. Three is the smallest number that tolerates a
	// failure.
	recoveryVoters = 3
)

// KeyRotationConfig contains the settings and dependencies of a KeyRotation.
type KeyRotationConfig struct {
	ID       string // this node's id
	Ring     *keyring.Ring
	Election interface{ Status() core.Status }
	Cluster  execution.Cluster
	View     *pubsub.Value[replication.View]
	Chain    *execution.FinalChain
	Engine   *execution.Engine
	Client   *peerapi.Client
	// MaxVoters is the setting election.max_voters. The cluster may have outgrown it, so Recovery reports the actual
	// size of the cluster that a recovery has replaced.
	MaxVoters int
	Recovery  interface{ SizeBeforeRecovery() (size int, known bool) }
}

// KeyRotation rotates the processor key and keeps this node's keyring up to date. Any member can start a rotation. The
// keys are stored in the keyring and the outcome is recorded on the chain, so an interrupted rotation leaves nothing
// to clean up.
type KeyRotation struct {
	cfg                  KeyRotationConfig
	genesis              block.Hash
	followed             block.Key // the latest key passed to Ring.ApplySigners; used only by Run
	earlierKeysFetchedAt time.Time // when earlier keys were last requested; used only by Run

	mu      sync.Mutex
	problem error // see Check
}

// NewKeyRotation returns a KeyRotation. Run starts it.
func NewKeyRotation(cfg KeyRotationConfig) *KeyRotation {
	return &KeyRotation{cfg: cfg, genesis: cfg.Chain.Genesis().Hash()}
}

func (k *KeyRotation) signers() block.Signers { return k.cfg.Chain.State().Signers() }

// Run keeps the keyring in sync with the chain until ctx is canceled, fetching the current processor key if this node
// lacks it. On the first leader after a disaster recovery, it also rotates the key (internals/keys.md K5).
func (k *KeyRotation) Run(ctx context.Context) {
	failures := 0
	for range wait.Ticks(ctx, keysInterval, nil) {
		err := k.syncKeyring(ctx)
		if failures++; err == nil {
			failures = 0
		} else if failures < int(time.Second/keysInterval) {
			err = nil // the members may not be connected yet
		}
		k.mu.Lock()
		k.problem = err
		k.mu.Unlock()
	}
}

// Check returns nil if this node has durably stored the key that signs new blocks. Otherwise it returns an error that
// describes the problem.
func (k *KeyRotation) Check() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.problem
}

// rootKeyAdvice tells the operator how to rotate the processor key with the offline root key.
const rootKeyAdvice = "use the root key with `key rotate-processor --request FILE` (see operating/keys.md)"

func (k *KeyRotation) syncKeyring(ctx context.Context) error {
	v, st := k.cfg.View.Load(), k.cfg.Chain.State()
	if v.LeaderHeight > st.Height()+maxKeyCheckLag {
		return nil // still catching up; keys for old blocks are not needed
	}
	signers := st.Signers()
	if _, err := k.cfg.Ring.Fetch(ctx, signers.Latest().PublicKey); err != nil {
		return fmt.Errorf("%w: start a member that holds the key, or %s", err, rootKeyAdvice)
	}
	if latest := signers.Latest().PublicKey; latest != k.followed || !k.cfg.Ring.IsDurable() {
		if err := k.cfg.Ring.ApplySigners(signers); err != nil {
			return err
		}
		k.followed = latest
	}
	if v.Leader != "" && time.Since(k.earlierKeysFetchedAt) >= earlierKeysInterval {
		k.earlierKeysFetchedAt = time.Now()
		asking, cancel := context.WithTimeout(ctx, sendKeyTimeout)
		k.cfg.Ring.FetchEarlierKeys(asking, signers)
		cancel()
	}
	if k.RequiredVoterCount() > 0 {
		// Do not report waiting for voters as an error. An error marks the leader as unfit, so it would transfer
		// leadership, and each transfer delays the promotion of the missing voters.
		return nil
	}
	if v.Leading && k.cfg.Cluster.FoundedTerm() > signers.Latest().FoundedTerm {
		return k.rotateAfterRecovery(ctx)
	}
	if v.Leader != "" && k.cfg.Ring.HasNewerGrant(signers) {
		return errors.New("this chain is missing a rotation by the root key, so clients that have seen that rotation " +
			"reject all new blocks: " + rootKeyAdvice)
	}
	return nil
}

// RequiredVoterCount returns the total number of voters that a recovered cluster needs before it builds its first
// block, or 0 if the cluster is not waiting for voters (internals/keys.md K5). It always returns 0 on a learner, which
// cannot tell whether the cluster is waiting or whether it has merely not received the rotation block yet.
func (k *KeyRotation) RequiredVoterCount() int {
	if k.cfg.Cluster.FoundedTerm() <= k.signers().Latest().FoundedTerm {
		return 0
	}
	cfg := k.cfg.Election.Status().Cfg
	wanted := k.votersAfterRecovery()
	if !cfg.IsVoter(core.NodeID(k.cfg.ID)) || len(cfg.Voters()) >= wanted {
		return 0
	}
	return wanted
}

// CheckRecovering returns an error while a recovered cluster is waiting for more voters. The cluster accepts no
// transactions during that time, because their receipts would be backed by too few disks (internals/keys.md K5).
func (k *KeyRotation) CheckRecovering() *api.Error {
	wanted := k.RequiredVoterCount()
	if wanted == 0 {
		return nil
	}
	err := apierror.NoLeader(0) // this code tells the client that nothing was proposed, so it retries
	err.Message = fmt.Sprintf("the cluster is recovering and is waiting until %d voters have the chain", wanted)
	return err
}

// votersAfterRecovery returns the number of voters that a recovered cluster waits for. A new member can become the
// leader before it learns the old cluster's size, and must not assume that the cluster was small.
func (k *KeyRotation) votersAfterRecovery() int {
	size, known := k.cfg.Recovery.SizeBeforeRecovery()
	if !known {
		return recoveryVoters
	}
	return min(recoveryVoters, max(k.cfg.MaxVoters, size))
}

func (k *KeyRotation) rotateAfterRecovery(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, recoveryRotationTimeout)
	defer cancel()
	request, err := k.PrepareRotation(false)
	if err == nil {
		err = k.RotateProcessor(ctx, request.Grant, true)
	}
	if err != nil && k.cfg.Cluster.FoundedTerm() > k.signers().Latest().FoundedTerm {
		return fmt.Errorf("the recovered cluster cannot build blocks until it has a new processor key: %w", err)
	}
	return nil
}

// PrepareRotation generates a new processor key, stores it on this node and returns the grant for it. If forRoot is
// set, the grant is left for the root keys to sign. Otherwise it is signed with the current processor key. Errors meant
// for the operator are of type *api.Error.
func (k *KeyRotation) PrepareRotation(forRoot bool) (adminapi.RotationRequest, error) {
	signers := k.signers()
	latest := signers.Latest()
	current := k.cfg.Ring.Key(latest.PublicKey)
	switch {
	case forRoot && signers.Root.Quorum == 0:
		return adminapi.RotationRequest{}, apierror.Rejected("the genesis file of this chain has no root key")
	case !forRoot && current == nil:
		return adminapi.RotationRequest{}, apierror.Rejected(fmt.Sprintf(
			"%s does not have the current processor key %s: use another node, or %s", k.cfg.ID, latest.PublicKey,
			rootKeyAdvice))
	}
	_, key, _ := ed25519.GenerateKey(nil) // never fails
	if err := k.cfg.Ring.Add(key); err != nil {
		return adminapi.RotationRequest{}, apierror.Rejected(err.Error())
	}
	g := block.Grant{PublicKey: block.KeyOf(key), Serial: latest.Serial, Signatures: []block.KeySignature{}}
	if forRoot {
		// Base the serial on the current time, so that it also orders grants issued in two different clusters, and
		// grants that never reached the chain.
		g.Serial = max(g.Serial+1, uint64(max(time.Now().Unix(), 0)))
	} else {
		g.Sign(k.genesis, current)
	}
	return adminapi.RotationRequest{
		ChainID: k.cfg.Chain.State().ChainID(), Genesis: k.genesis, Roots: signers.Root.PublicKeys, Grant: g,
	}, nil
}

// RotateProcessor distributes the key in grant g to all members, and returns once a final block has made it the
// processor key. All voters must receive the key, or a majority of them if force is set (internals/keys.md K4). It is
// safe to retry. Errors meant for the operator are of type *api.Error.
func (k *KeyRotation) RotateProcessor(ctx context.Context, g block.Grant, force bool) error {
	for given := false; ; given = true {
		st := k.cfg.Chain.State()
		if _, done := st.Signers().Find(g.PublicKey); done {
			return k.cfg.Ring.ApplySigners(st.Signers())
		}
		if err := st.Signers().CheckGrant(k.genesis, &g); err != nil {
			if given {
				return apierror.Rejected(fmt.Sprintf("another rotation completed first: the processor key is now %s",
					st.Signers().Latest().PublicKey))
			}
			return apierror.Rejected(err.Error())
		}
		if !given {
			if err := k.distribute(ctx, g.PublicKey, force); err != nil {
				return err
			}
		}
		err := k.requestRotation(ctx, g)
		if ctx.Err() != nil {
			return unavailableError(fmt.Sprintf("timed out waiting for the rotation to key %s (%v); the rotation may "+
				"still complete: check /v1/keys", g.PublicKey, errors.Join(err, ctx.Err())))
		}
	}
}

// requestRotation sends a grant to the leader, and then waits up to rotateRetryDelay for the rotation to appear on the
// chain.
func (k *KeyRotation) requestRotation(ctx context.Context, g block.Grant) (err error) {
	before := k.cfg.Chain.State()
	asking, cancel := context.WithTimeout(ctx, sendKeyTimeout)
	defer cancel()
	switch v := k.cfg.View.Load(); {
	case v.Leading:
		err = k.RotateForPeer(asking, g)
	case v.Leader == "" || v.Leader == k.cfg.ID:
		err = errors.New("there is no leader")
	default:
		err = k.cfg.Client.Rotate(asking, v.Leader, g)
	}
	waiting, cancel := context.WithTimeout(ctx, rotateRetryDelay)
	defer cancel()
	for st := before; st != nil && len(st.Signers().Rotations) == len(before.Signers().Rotations); {
		st, _ = k.cfg.Chain.Wait(waiting, st.Height()+1)
	}
	return err
}

// distribute sends a key to all members, retrying until enough voters have stored it durably or distributeTimeout has
// elapsed.
func (k *KeyRotation) distribute(ctx context.Context, public block.Key, force bool) error {
	key, err := k.cfg.Ring.Fetch(ctx, public)
	if err != nil {
		return apierror.Rejected(err.Error() + ": use the node that created the request, or create a new request")
	}
	for end := time.Now().Add(distributeTimeout); ; {
		cfg := k.cfg.Election.Status().Cfg
		if err := k.checkCurrent(ctx, cfg); err != nil {
			if time.Now().After(end) || !wait.Sleep(ctx, rotateRetryDelay) {
				return apierror.Rejected("cannot rotate the processor key: " + err.Error() +
					"; start the voters that are down")
			}
			continue
		}
		voters := len(cfg.Voters())
		lacking := k.distributeOnce(ctx, cfg, key)
		majority := voters-len(lacking) >= cfg.Majority()
		if majority && (force || len(lacking) == 0) {
			return nil
		}
		if time.Now().After(end) || ctx.Err() != nil {
			advice := "start the voters that are down"
			if majority {
				advice += ", or use --force to let them fetch the key later"
			}
			return apierror.Rejected(fmt.Sprintf("cannot rotate the processor key: the new key reached only %d of "+
				"%d voters (%s); %s",
				voters-len(lacking), voters, strings.Join(lacking, "; "), advice))
		}
		wait.Sleep(ctx, rotateRetryDelay)
	}
}

// checkCurrent returns an error if the leader may have a newer configuration than cfg. An outdated configuration may
// still admit a revoked node key, so a node with an outdated configuration must neither send nor receive a new
// processor key (internals/keys.md K8).
func (k *KeyRotation) checkCurrent(ctx context.Context, cfg core.Configuration) error {
	v := k.cfg.View.Load()
	if v.Leading {
		return nil
	}
	if v.Leader == "" || v.Leader == k.cfg.ID {
		return fmt.Errorf("%s has no leader", k.cfg.ID)
	}
	ctx, cancel := context.WithTimeout(ctx, sendKeyTimeout)
	defer cancel()
	latest, err := k.fetchConfigVersion(ctx, v.Leader)
	if err != nil {
		return fmt.Errorf("the leader %s did not confirm the member list: %w", v.Leader, err)
	}
	if latest.Compare(cfg.Version) > 0 {
		return fmt.Errorf("%s has an older member list than its leader", k.cfg.ID)
	}
	return nil
}

// fetchConfigVersion asks a member for the version of its configuration.
func (k *KeyRotation) fetchConfigVersion(ctx context.Context, id string) (core.ConfigVersion, error) {
	r, err := k.cfg.Client.Status(ctx, id)
	return core.ConfigVersion{CTerm: core.Term(r.ConfigTerm), Ver: r.ConfigVersion}, err
}

// sendKey sends a key to member id, provided that the member's configuration is at least as recent as cfg.
func (k *KeyRotation) sendKey(ctx context.Context, id string, cfg core.Configuration, key ed25519.PrivateKey) error {
	has, err := k.fetchConfigVersion(ctx, id)
	if err != nil {
		return err
	}
	if has.Compare(cfg.Version) < 0 {
		return errors.New("the peer's member list is outdated")
	}
	return k.cfg.Client.SendKey(ctx, id, key)
}

// distributeOnce sends a key to every member in parallel. It returns one "id: reason" entry for each voter that did not
// store the key.
func (k *KeyRotation) distributeOnce(ctx context.Context, cfg core.Configuration, key ed25519.PrivateKey) []string {
	ctx, cancel := context.WithTimeout(ctx, sendKeyTimeout)
	defer cancel()
	lacking := make([]string, len(cfg.Members))
	var requests sync.WaitGroup
	for i, m := range cfg.Members {
		requests.Go(func() {
			var err error
			if id := string(m.ID); id == k.cfg.ID {
				err = k.cfg.Ring.Add(key)
			} else {
				err = k.sendKey(ctx, id, cfg, key)
			}
			if err != nil && m.Voter {
				lacking[i] = fmt.Sprintf("%s: %v", m.ID, err)
			}
		})
	}
	requests.Wait()
	return slices.DeleteFunc(lacking, func(reason string) bool { return reason == "" })
}

// RotateForPeer handles a rotation request on the leader, by asking the engine to build a block that contains the
// grant.
func (k *KeyRotation) RotateForPeer(ctx context.Context, g block.Grant) error {
	if !k.cfg.View.Load().Leading {
		return fmt.Errorf("%s is not the leader", k.cfg.ID)
	}
	if _, err := k.cfg.Ring.Fetch(ctx, g.PublicKey); err != nil {
		return err
	}
	k.cfg.Engine.Rotate(g)
	return nil
}

// StoreKey stores a processor key that another member has sent.
func (k *KeyRotation) StoreKey(from string, key ed25519.PrivateKey) error {
	if err := k.checkMember(from); err != nil {
		return err
	}
	return k.cfg.Ring.Add(key)
}

// ServeKey returns the private processor key that another member has requested, or nil if this node does not have it.
func (k *KeyRotation) ServeKey(from string, key block.Key) (ed25519.PrivateKey, error) {
	if err := k.checkMember(from); err != nil {
		return nil, err
	}
	return k.cfg.Ring.Key(key), nil
}

// checkMember returns an error unless id is a cluster member. A node that may connect but has not joined yet must not
// exchange processor keys.
func (k *KeyRotation) checkMember(id string) error {
	if _, ok := k.cfg.Election.Status().Cfg.Member(core.NodeID(id)); !ok {
		return fmt.Errorf("%s is not a member according to %s", id, k.cfg.ID)
	}
	return nil
}
