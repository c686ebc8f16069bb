/** Decides when a filling disk is a problem. */
import type { HostProblem } from '../base/problem.ts'
import { type DistributionKind, isKubernetes } from '../base/settings.ts'
import { shellQuotedIfNeeded } from '../base/shell-quoted.ts'
import { type DiskHealth, percent } from './health.ts'

const DISK_USAGE_LIMITS = { note: 0.85, warning: 0.9, eviction: 0.95 }
/** k0s keeps the kubelet's default, which requires 15 % of free space for images. */
const K0S_DISK_USAGE_LIMITS = { note: 0.75, warning: 0.8, eviction: 0.85 }

/**
 * The problem begins as a note, and becomes a warning at a higher limit. The warning and its alert end only with the
 * problem, so neither flaps at a limit. After a restart of the daemon, the note keeps the alert open.
 */
export function fillingDiskProblems(
  disks: readonly DiskHealth[],
  kind: DistributionKind,
  previousProblems: readonly HostProblem[] = [],
): HostProblem[] {
  const { note, warning, eviction } = kind === 'k0s' ? K0S_DISK_USAGE_LIMITS : DISK_USAGE_LIMITS
  const fillingDisks = disks.filter(({ used }) => used >= note).sort((a, b) => b.used - a.used)
  const [fullest] = fillingDisks
  if (fullest === undefined) return []

  const isWarning = fullest.used >= warning || previousProblems.some(({ severity }) => severity === 'warning')
  const usage = fillingDisks
    .map(({ path, used }) => `the disk at ${path} is ${percent(used)} full`)
    .join(', ')
  return [
    {
      code: 'disk.filling',
      severity: isWarning ? 'warning' : 'info',
      message: isKubernetes(kind)
        ? `${usage}, and by default ${kind} evicts pods at ${percent(eviction)}`
        : usage,
      hint: `delete files or enlarge the disk, until less than ${percent(note)} is used. \`du -xh --max-depth=4 ${shellQuotedIfNeeded(fullest.path)} | sort -h | tail\` lists the largest directories. Add --inodes if \`df\` shows free space`,
    },
  ]
}
