/** Gives every problem code to every view, as a problem of this machine and of another one. */
import { expect, it } from 'vitest'
import { screenText } from '../../src/cli/screen/screen-text.ts'
import { summarizeStatus } from '../../src/cli/sites/sites.ts'
import { statusText } from '../../src/cli/status/status-text.ts'
import { detectTerminal } from '../../src/cli/terminal/terminal.ts'
import { INITIAL_STATE } from '../../src/cli/top/keys.ts'
import { screenLines } from '../../src/cli/top/screen.ts'
import { hasTrait, problemKind, severityOf } from '../../src/core/base/problem.ts'
import { PROBLEMS } from '../../src/core/base/problem-table.ts'
import type { ClusterHealth } from '../../src/core/status/health.ts'
import { problemsToReport } from '../../src/core/status/overview/problems.ts'
import type { StatusDocument, StatusProblem } from '../../src/core/status/status.ts'
import { publicHealth, publicStatus } from '../../src/features/dashboard/core/public-view.ts'
import { type DashboardActions, renderDashboard } from '../../src/features/dashboard/render.ts'
import type { ClusterCaller } from '../../src/host/net/rpc/collect.ts'
import { startHealthPoller } from '../../src/host/observe/health/health-poller.ts'
import { node, readyStatus } from '../host/api/fixtures.ts'
import { NOW, Screen } from './run.ts'

const terminal = { ...detectTerminal(new Screen(), {}), width: 200 }
const BUTTONS = new Proxy({}, { get: () => () => '' }) as DashboardActions
const UNKNOWN_CODE = 'later.release'

const CODES = Object.keys(PROBLEMS).map((row) => row.replace('KIND', 'k3s').replace(/[A-Z]+/g, 'x'))
const PROBLEM_CASES: StatusProblem[] = [
  ...CODES.map((code) => ({ code, severity: severityOf({ code }) })),
  { code: UNKNOWN_CODE, severity: 'error' as const },
].map((problem) => ({ ...problem, since: NOW.toISOString(), message: 'it fails', hint: 'repair it' }))

/** Returns what rack-1 knows if one machine has the problem. The reports pass through the real poller and schemas. */
async function clusterWith(problem: StatusProblem, machineIndex: number) {
  const statusOf = (id: string | null): StatusDocument => {
    const isSeen = id === node(machineIndex).id || problemKind(problem).scope === 'cluster'
    return { ...readyStatus(), problems: isSeen ? [problem] : [] }
  }
  const status = statusOf(node(0).id)

  async function* report(id: string | null) {
    yield { load: 0, memory: 0, disks: [], backup: null, ...problemsToReport(statusOf(id)) }
  }
  const ask: ClusterCaller['ask'] = async (id) => report(id)
  return { status, health: await startHealthPoller({ status: () => status, ask }).poll() }
}

async function dashboardVerdict(
  status: StatusDocument,
  health: ClusterHealth,
  buttons: DashboardActions | null,
) {
  const page = String(await renderDashboard({ status, health, history: [] }, NOW, buttons))
  const [, tone, text] = /class="verdict (\w+)"[^>]*>(.*?)<\/p>/s.exec(page) ?? []
  return { tone, text: text?.replace(/<[^>]*>/g, '').trim() }
}

function expectedVerdict(problem: StatusProblem) {
  if (problem.severity === 'info') return { tone: 'good', text: 'The cluster works.' }
  if (hasTrait(problem, 'data-at-risk')) return { tone: 'bad', text: 'Data is at risk.' }
  return problem.severity === 'error' || hasTrait(problem, 'stops-machine')
    ? { tone: 'bad', text: 'Something is broken.' }
    : { tone: 'warn', text: 'The cluster works, but something needs attention.' }
}

it.for([
  ['this machine', 0],
  ['another machine', 2],
] as const)(
  'every view gives the same verdict for each problem on %s',
  { timeout: 120_000 },
  async ([, machineIndex]) => {
    for (const problem of PROBLEM_CASES) {
      const { code, severity } = problem
      const { status, health } = await clusterWith(problem, machineIndex)
      const verdict = expectedVerdict(problem)

      const data = {
        status,
        health,
        isRemote: false,
        daemonError: null,
        history: [],
        traffic: [],
        rates: new Map(),
        log: [],
      }
      const texts = [
        statusText(status, NOW, terminal, data),
        screenLines(data, INITIAL_STATE, { rows: 40, terminal, now: NOW }).join('\n'),
      ]
      for (const text of texts) {
        expect(text.split('\n')[1], code).toBe(verdict.text)
        if (severity !== 'info') expect(text).toContain(`[${code}]`)
      }

      expect(await dashboardVerdict(status, health, BUTTONS), code).toEqual(verdict)
      expect(await dashboardVerdict(publicStatus(status), publicHealth(health, status), null), code).toEqual(
        verdict,
      )
      expect(summarizeStatus('shop', status, health, { seen: null }), code).toMatchObject({
        verdict,
        problems: severity === 'info' ? 0 : 1,
      })
    }
  },
)

it('the console, which requests no health reports, shows each problem of its own machine', () => {
  for (const problem of PROBLEM_CASES) {
    const muster = { kind: 'running', status: { ...readyStatus(), problems: [problem] } } as const
    expect(screenText({ name: 'rack-1', links: [], muster, cloudConfig: null }, NOW)).toContain(
      `[${problem.code}]`,
    )
  }
})
