/** Builds the confirmation message for each cluster command. */
import { assertNever } from '../base/ids.ts'
import { joinNames } from '../base/join-names.ts'
import { changedManifests } from '../plan/backup.ts'
import type { CommandChange } from '../plan/change-schema.ts'
import { countsTowardsQuorum } from '../plan/changes/membership.ts'
import { formatRedactedCommand } from '../plan/command-rollout.ts'
import type { Command } from '../plan/commands.ts'
import { memberOf, nameOf, type Plan } from '../plan/plan.ts'

const ROLLOUT_TEXTS = {
  pause: 'the rollout is paused',
  resume: 'the rollout continues',
  abort: 'the rollout is aborted: no other machine gets the image',
  rollback: 'every machine rolls back, one after another',
  limit: 'the rollout continues with the new limits',
} as const

function restoredManifestsText(plan: Plan, { manifests }: Extract<Command, { verb: 'restore' }>): string {
  const names = changedManifests(plan, manifests)?.map(({ name }) => name)
  if (names === undefined) return ''
  return names.length === 0
    ? '; the cluster has no manifests now'
    : `; the cluster now uses the backup’s manifests: ${joinNames(names)}`
}

/**
 * Returns the warning that cancelling a datastore restore with `muster lock break` has cleared the cluster's list of
 * manifests. Returns an empty string if no restore was cancelled. On k0s, that command restarts the restore instead.
 */
function cancelledRestoreText({ act: lock, datastore, settings }: Plan, lockId: number): string {
  if (lock?.attempt !== lockId || !datastore.hasBackupManifests || settings.distribution === 'k0s') return ''
  return '. The backup’s manifests may not match the data that is kept, so the cluster’s manifest list was cleared. No Kubernetes objects are deleted. Apply your manifests again with `muster app apply FILE`'
}

export function commandConfirmationText(
  plan: Plan,
  command: Command,
  { targets, records, shown: displayedKind }: Pick<CommandChange, 'targets' | 'records' | 'shown'>,
): string {
  const [nodeName, successorName] = targets.map(
    (target) =>
      memberOf(plan, target)?.name ??
      records.find(({ record }) => record.id === target)?.record.claim.name ??
      nameOf(plan, target),
  )
  const isServerLeaving = targets[0] !== undefined && countsTowardsQuorum(plan, targets[0])
  const stepsText = isServerLeaving ? ': it first leaves the datastore, then the servers' : ''

  switch (command.verb) {
    case 'approve':
      if (command.as !== 'server') return `${nodeName} is a member now`
      return targets[0] !== undefined && memberOf(plan, targets[0]) !== undefined
        ? `${nodeName} may become a server now, whenever the cluster needs one`
        : `${nodeName} is a member now, and may become a server`
    case 'revoke':
      return `${nodeName} is revoked${stepsText}; from now on, new nodes wait for approval`
    case 'remove':
      return `${nodeName} ${isServerLeaving ? 'leaves' : 'has left'} the cluster${stepsText}`
    case 'replace':
      return `${successorName} takes the place of ${nodeName}${stepsText}`
    case 'promote':
      return `${nodeName} is a server, and joins the datastore next${evenServerCountText(plan.voters.length + 1)}`
    case 'demote':
      return `${nodeName} becomes an agent${stepsText}`
    case 'act-break':
      return `lock ${command.attempt} is released${cancelledRestoreText(plan, command.attempt)}`
    case 'act-run':
      return `${nodeName} holds lock ${plan.acts + 1}`
    case 'run-all':
      return `every machine runs the command, one after another: ${formatRedactedCommand(command.words)}`
    case 'config': {
      const { distribution, k3s } = plan.settings
      const version = command.settings.k3s?.version ?? null
      return version === null || version === k3s?.version
        ? 'the cluster’s settings have been changed'
        : `${distribution} ${version} goes to every machine, one after another`
    }
    case 'manifest':
      return `the manifest ${command.name} ${command.file === null ? 'is removed' : 'goes to the servers'}`
    case 'archives':
      return `images of ${command.app} ${command.add === null ? 'are removed' : 'go to all machines'}`
    case 'sealed-setting':
      return `the cluster’s ${command.name} is ${command.value === null ? 'removed' : 'set'}`
    case 'raise':
      return `the cluster has format level ${command.level} now`
    case 'rotate':
      return rotationText(plan)
    case 'rollout':
      if (
        command.to === 'abort' &&
        command.kind !== 'os' &&
        displayedKind === undefined &&
        plan.errand !== undefined
      ) {
        return 'no other machine runs the command'
      }
      return ROLLOUT_TEXTS[command.to]
    case 'restore':
      return `${nodeName} rebuilds the datastore from the backup, and the other servers then join it${restoredManifestsText(plan, command)}`
    case 'upgrade':
      return `${command.target.version ?? 'the image'} goes to every machine, one after another`
    default:
      return assertNever(command)
  }
}

const evenServerCountText = (serverCount: number): string =>
  serverCount % 2 === 0
    ? `; ${serverCount} servers survive the loss of ${serverCount / 2 - 1 || 'none'}, the same as ${serverCount - 1}: an odd number is better`
    : ''

function rotationText({ settings }: Plan): string {
  switch (settings.distribution) {
    case 'k0s':
      return 'the network has a new token, and k0s uses new join tokens; everything keeps running'
    case 'k3s':
      return 'the network has a new token, and k3s gets new ones: its servers restart one by one, then the agents'
    case 'etcd':
      return 'the network has a new token; etcd keeps its certificate authority'
    case 'none':
      return 'the network has a new token'
    default:
      return assertNever(settings.distribution)
  }
}
