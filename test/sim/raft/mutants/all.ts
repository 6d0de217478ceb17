/** All known bugs, in the order in which `npm run mutants` inserts them. */
import { cacheMutants } from './cache.ts'
import { changeMutants } from './changes.ts'
import { coordinationMutants } from './coordination.ts'
import { deployMutants } from './deploys.ts'
import { forwardMutants } from './forwarding.ts'
import { messageMutants } from './messages.ts'
import type { Mutant } from './mutant.ts'
import { coreMutants, nodeMutants } from './numbered.ts'
import { olderCopyMutants } from './older-copy.ts'
import { otherMutants } from './others.ts'
import { scheduleMutants } from './schedules.ts'
import { slowMemberMutants } from './slow-members.ts'
import { slownessMutants } from './slowness.ts'

export const allMutants: readonly Mutant[] = [
  ...coreMutants,
  ...otherMutants,
  ...nodeMutants,
  ...forwardMutants,
  ...slowMemberMutants,
  ...slownessMutants,
  ...messageMutants,
  ...cacheMutants,
  ...changeMutants,
  ...coordinationMutants,
  ...scheduleMutants,
  ...olderCopyMutants,
  ...deployMutants,
]
