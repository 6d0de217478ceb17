/** Bugs in the policy of the plugin `autopilot`, and in the mechanisms that it relies on: presence, leaving, rejoining and founding. */
import type { Mutant } from './mutant.ts'

const POLICY = 'plugins/autopilot/policy.ts'
const CLUSTER = 'core/raft-node/cluster'

const mutant = (
  id: string,
  name: string,
  [file, find, put]: readonly [string, string, string],
  directed: Mutant['directed'] = 'deploys',
): Mutant => ({ id, name, needs: 'node', directed, edits: [{ file, find, put }] })

export const deployMutants: readonly Mutant[] = [
  mutant('A01', 'lets a lost voter keep its vote', [POLICY, '!isLost(member, timing) &&', '']),
  mutant('A02', 'lets a leaving voter keep its vote', [POLICY, '      !member.isLeaving &&\n', '']),
  mutant('A03', 'never has five voters', [POLICY, 'const MOST_VOTERS = 5', 'const MOST_VOTERS = 3']),
  mutant('A04', 'gives four instances four votes', [
    POLICY,
    '? instances - 1 : instances',
    '? instances : instances',
  ]),
  mutant('A05', 'moves no vote to another zone', [POLICY, '? spread : kept', '? kept : kept']),
  mutant('A06', 'takes the vote that an operator has given', [
    POLICY,
    '!isLost(member, timing) &&',
    '!isLost(member, timing) && !isPinned(member) &&',
  ]),
  mutant('A07', 'counts on a learner that an operator has demoted', [
    POLICY,
    "member.operatorChoice !== 'learner'",
    'true',
  ]),
  mutant('A08', 'removes only members that have announced it', [
    POLICY,
    'member.missedMs >= removeAfterMs',
    'false',
  ]),
  mutant('A09', 'lets a leaving leader go on leading', [POLICY, 'leavingLeader.length > 0 ?', 'false ?']),
  mutant('A10', 'lets a voter go with its vote', [
    'core/raft-node/managed/presence-table.ts',
    ' && !isVoter && isMembershipSettled(this.#node.raft)',
    '',
  ]),
  mutant('A11', 'does not tell its leader its zone', [
    'core/raft-node/managed/own-presence.ts',
    'this.#zone = zone ?? null',
    'this.#zone = null',
  ]),
  mutant('A12', 'closes without waiting for the handover', [
    'runtime/open/managed/departure.ts',
    'startedMs + leaveMsOf(config)',
    'startedMs',
  ]),
  mutant('A13', 'stops for good when it was removed while it was away', [
    'runtime/open/managed/removal-watch.ts',
    '!this.#wasDismissed && !this.#isConfirmed',
    'false',
  ]),
  mutant(
    'A14',
    'founds a cluster although a listed address is silent',
    [`${CLUSTER}/node-search.ts`, 'missing.length > 0', 'false'],
    'founding',
  ),
  mutant(
    'A15',
    'waits for ever for a coordinator that has died',
    [`${CLUSTER}/bootstrap.ts`, 'startedMs - this.#held.sinceMs >= LIST_LAG_MS', 'false'],
    'founding',
  ),
]
