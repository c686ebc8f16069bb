/**
 * Builds the status, health and history of the unauthenticated dashboard, which every pod can reach, from lists of allowed
 * fields. No message or reason is allowed, because it can quote a command, its output, a manifest or a file name.
 */

import { problemRow, publicCode } from '../../../core/base/problem.ts'
import { PROBLEMS } from '../../../core/base/problem-table.ts'
import {
  type AppHealth,
  type AppWarnings,
  type ClusterHealth,
  isSystemApp,
} from '../../../core/status/health.ts'
import type { OverviewProblem } from '../../../core/status/overview/problems.ts'
import { historyEntryText } from '../../../core/status/report.ts'
import type {
  HistoryEntry,
  StatusDocument,
  StatusLock,
  StatusNode,
  StatusProblem,
  StatusRollout,
} from '../../../core/status/status.ts'

const COMMAND_PLACEHOLDER = 'a command'
const SEE_STATUS_HINT = '`muster status` shows the details'

const pick = <T, Key extends keyof T>(value: T, keys: readonly Key[]): Pick<T, Key> =>
  Object.fromEntries(keys.map((key) => [key, value[key]])) as Pick<T, Key>

export const publicStatus = (status: StatusDocument): StatusDocument => ({
  apiVersion: status.apiVersion,
  self: pick(status.self, ['id', 'name', 'stage', 'unready', 'address', 'role']),
  cluster: {
    ...pick(status.cluster, ['id', 'network', 'networkId', 'state', 'expect', 'address']),
    ...pick(status.cluster, ['era', 'term', 'leader', 'planIndex', 'level']),
  },
  nodes: status.nodes.map(publicNode),
  distribution: pick(status.distribution, ['kind', 'version', 'healthy', 'members', 'silent']),
  act: status.act && publicLock(status.act),
  turns: status.turns.map(publicLock),
  rollout: status.rollout && publicRollout(status.rollout),
  beside: status.beside && publicRollout(status.beside),
  ...(status.otherRollouts && { otherRollouts: status.otherRollouts.map(publicRollout) }),
  restore: status.restore && pick(status.restore, ['waitsFor']),
  waitingFor: [],
  problems: status.problems.map(publicProblem),
})

const publicNode = (node: StatusNode): StatusNode => ({
  ...pick(node, ['id', 'name', 'address', 'role', 'version', 'level', 'stage', 'unready']),
  ...pick(node, ['alive', 'inRecovery', 'lastSeenMs', 'path', 'rttMs', 'relay']),
  os: pick(node.os, ['slot', 'version', 'digest', 'levels']),
  serving: node.serving && {
    isEntryPointDown: node.serving.isEntryPointDown,
    waiting: node.serving.waiting && SEE_STATUS_HINT,
    failed: node.serving.failed && SEE_STATUS_HINT,
    skipped: node.serving.skipped && SEE_STATUS_HINT,
  },
})

const publicLock = (lock: StatusLock): StatusLock => ({
  ...pick(lock, ['kind', 'node', 'attempt', 'ageMs']),
  by: lock.by && { who: lock.by.who, why: null },
})

const publicRollout = (rollout: StatusRollout): StatusRollout => ({
  ...pick(rollout, ['kind', 'number', 'state', 'digests', 'isBack', 'isDeferred']),
  ...(rollout.command === undefined
    ? { target: rollout.target }
    : { target: COMMAND_PLACEHOLDER, command: COMMAND_PLACEHOLDER }),
  reason: null,
  nodes: rollout.nodes.map((node) => ({
    ...pick(node, ['name', 'role', 'state', 'isScheduled']),
    detail: null,
  })),
})

/** The code can name a manifest, a claim or a bucket. It stays, because users' alerting rules match on it. */
const publicProblem = (problem: StatusProblem): StatusProblem => ({
  ...pick(problem, ['severity', 'since', 'machines', 'isSpaceAlarm']),
  code: publicCode(problem),
  message: describeProblemCode(publicCode(problem)),
  hint: SEE_STATUS_HINT,
})

/** Returns the fixed text that the catalogue has for a code. */
function describeProblemCode(code: string): string {
  const row = problemRow(code)
  if (row === 'CODE.NAME') return 'Something needs attention.'
  return PROBLEMS[row].summary.replace('NAME', () =>
    code === row ? '(name hidden)' : code.split('.').slice(2).join('.'),
  )
}

export function publicHealth(health: ClusterHealth, status: StatusDocument): ClusterHealth {
  /** The name in another machine's code is hidden, unless this machine's own problems show it anyway. */
  const publicReport = (problem: Pick<OverviewProblem, 'code' | 'severity' | 'since'>) => {
    const row = problemRow(problem.code)
    const isHidden = row.endsWith('.NAME') && status.problems.every((own) => own.code !== problem.code)
    const code = isHidden ? row : publicCode(problem)
    return {
      ...pick(problem, ['severity', 'since']),
      code,
      message: describeProblemCode(code),
      hint: SEE_STATUS_HINT,
    }
  }

  return {
    ...pick(health, ['apiVersion', 'backup']),
    machines: health.machines.map((machine) => ({
      ...pick(machine, ['id', 'load', 'memory', 'disks']),
      problems: machine.problems?.map(publicReport),
      departures: machine.departures?.map(({ node }) => ({ node, text: SEE_STATUS_HINT })),
    })),
    backupProblems: health.backupProblems?.map((problem) => ({
      ...publicReport(problem),
      node: problem.node,
    })),
    apps: health.apps?.map(publicApp) ?? null,
    remarks: health.remarks && publicWarnings(health.remarks),
  }
}

/** Only the components of Kubernetes keep their names. */
const publicApp = (app: AppHealth): AppHealth => ({
  ...pick(app, ['kind', 'ready', 'wanted', 'isUnreachable', 'isStarting', 'isCrashing', 'isUpdateStuck']),
  ...(isSystemApp(app) ? pick(app, ['namespace', 'name']) : { namespace: '', name: '' }),
  why: null,
})

const publicWarnings = (warnings: AppWarnings): AppWarnings => ({
  unanswered: warnings.unanswered.map(() => SEE_STATUS_HINT),
  risks: warnings.risks.map(() => SEE_STATUS_HINT),
  pressures: warnings.pressures?.map(() => SEE_STATUS_HINT),
  oomKills: warnings.oomKills?.map(() => SEE_STATUS_HINT),
  standbys: warnings.standbys?.map(({ risk }) => ({
    claim: '',
    standby: null,
    copyAgeMs: null,
    risk: risk && SEE_STATUS_HINT,
  })),
  volumes: warnings.volumes,
  saved: warnings.saved && {
    count: warnings.saved.count,
    oldest: warnings.saved.oldest.map(({ at }) => ({ claim: '', at })),
  },
  protection: warnings.protection && {
    ...pick(warnings.protection, ['count', 'onOtherServer', 'offSite']),
    weakest: [],
  },
})

export const publicHistory = (history: readonly HistoryEntry[]): HistoryEntry[] =>
  history.map(publicHistoryEntry)

function publicHistoryEntry(entry: HistoryEntry): HistoryEntry {
  const { name = 'the cluster', cause, by } = entry
  return {
    ...pick(entry, ['index', 'term', 'at', 'cause', 'node', 'name']),
    text: `${name} ${historyEntryText(cause)}${by === null ? '' : `, by ${by.who}`}`,
    by: by && { who: by.who, where: by.where, why: null },
  }
}
