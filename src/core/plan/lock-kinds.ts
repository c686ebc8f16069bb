/**
 * Defines and classifies the kinds of disruption lock. Every decision between kinds is an exhaustive `switch`, here and
 * elsewhere, so that the compiler asks about a new kind.
 */
import * as z from 'zod'
import { assertNever } from '../base/ids.ts'

/** The operations that need the disruption lock. `upgrade` applies new settings, and `reset` rebuilds etcd. */
export const lockKindSchema = z.enum(['initialise', 'join', 'upgrade', 'reboot', 'run', 'reset', 'remove'])
export type LockKind = z.infer<typeof lockKindSchema>

/** Whether the lock's holder, or its Kubernetes, goes down and is expected to return. */
export function restartsHolder(kind: LockKind): boolean {
  switch (kind) {
    case 'upgrade':
    case 'reboot':
    case 'run':
      return true
    case 'initialise':
    case 'join':
    case 'reset':
    case 'remove':
      return false
    default:
      return assertNever(kind)
  }
}

/**
 * Whether the leader may release the lock after a timeout. Releasing the lock of a server that may be down is unsafe
 * (rule 6 of docs/protocol.md), and after a failed rebuild an operator must decide whether to use another server's
 * data.
 */
export function mayLockTimeOut(kind: LockKind): kind is 'initialise' | 'join' {
  switch (kind) {
    case 'initialise':
    case 'join':
      return true
    case 'upgrade':
    case 'reboot':
    case 'run':
    case 'reset':
    case 'remove':
      return false
    default:
      return assertNever(kind)
  }
}

/** Whether the restore of a backup may take the lock away from its holder. */
export function yieldsToRestore(kind: LockKind): boolean {
  switch (kind) {
    case 'reset':
    case 'join':
      return true
    case 'initialise':
    case 'upgrade':
    case 'reboot':
    case 'run':
    case 'remove':
      return false
    default:
      return assertNever(kind)
  }
}

/** Whether the holder releases the lock by reporting a healthy datastore member. */
export function endsWithDatastoreOutcome(
  kind: LockKind,
): kind is 'initialise' | 'join' | 'upgrade' | 'reset' {
  switch (kind) {
    case 'initialise':
    case 'join':
    case 'upgrade':
    case 'reset':
      return true
    case 'reboot':
    case 'run':
    case 'remove':
      return false
    default:
      return assertNever(kind)
  }
}

/** Whether the operation creates a datastore, which may get a new cluster ID. */
export function createsDatastore(kind: LockKind): boolean {
  switch (kind) {
    case 'initialise':
    case 'reset':
      return true
    case 'join':
    case 'upgrade':
    case 'reboot':
    case 'run':
    case 'remove':
      return false
    default:
      return assertNever(kind)
  }
}
