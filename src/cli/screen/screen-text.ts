/**
 * Renders the status text above the console's login prompt. The text is visible without a login, so it has no secrets.
 */

import type { Explanation } from '../../core/base/problem.ts'
import { mapTexts, redactMusterMessage } from '../../core/base/redact.ts'
import type { ClusterHealth } from '../../core/status/health.ts'
import { buildOverview } from '../../core/status/overview/overview.ts'
import type { StatusDocument } from '../../core/status/status.ts'
import type { Link } from '../network-interfaces.ts'
import { formatClusterSummary, formatLocalNode, problemLines, withGaps } from '../status/status-text.ts'
import { timeText } from '../status/watch.ts'
import { sanitizeText } from '../terminal/sanitize.ts'
import { detectTerminal, type Terminal, truncateText, wrapText } from '../terminal/terminal.ts'

export interface ScreenInfo {
  readonly name: string
  readonly links: readonly Link[]
  readonly muster:
    | { readonly kind: 'running'; readonly status: StatusDocument }
    | { readonly kind: 'starting' }
    | { readonly kind: 'away' | 'unresponsive'; readonly why: Explanation }
  /** The first error from applying the cloud-config, if any. */
  readonly cloudConfig: Explanation | null
}

/** The smallest console is 80x25. The last column stays empty, because a full line would wrap. */
const CONSOLE_WIDTH = 79
/** The number of rows for the status. The remaining rows are for the login prompt. */
const STATUS_ROWS = 22
const LINKS_MAX = 4
/** The maximum number of lines for a message, and separately for its hint. */
const MESSAGE_LINES_MAX = 6
/** The interface types to show, which are those that a cloud-config can configure. */
const DISPLAYED_LINK_KINDS = [null, 'bond', 'vlan', 'bridge']
const KUBERNETES_INTERFACE_PATTERN = /^(cni|kube|docker)/

/** The console refreshes all day on every machine, so it requests no health reports, and says nothing about apps. */
const NO_REPORTS: ClusterHealth = { apiVersion: 'muster/v1', machines: [], apps: [], backup: null }

/** Renders the text in the format of /etc/issue. Backslashes are escaped, because agetty interprets them. */
export function screenText(rawInfo: ScreenInfo, now: Date): string {
  const info = mapTexts(rawInfo, (text) => forConsole(redactMusterMessage(sanitizeText(text))))
  const terminal = detectTerminal({ isTTY: true, columns: CONSOLE_WIDTH, write: () => undefined }, {})
  const { name, links, muster, cloudConfig } = info

  const blocks = [
    [`${terminal.strong(name)}   ${timeText(now).replace(/:\d\dZ$/, ' UTC')}`, ...linkLines(links, terminal)],
    musterLines(muster, now, terminal),
    cloudConfig === null ? [] : explanationLines(terminal.warn('cloud-config:'), cloudConfig),
  ]

  const spacedLines = withGaps(blocks)
  const lines =
    spacedLines.length <= STATUS_ROWS
      ? spacedLines
      : spacedLines.filter((line) => line !== '').slice(0, STATUS_ROWS)
  const text = lines.map((line) => truncateText(line, CONSOLE_WIDTH)).join('\n')
  return `${text.replaceAll('…', '~').replaceAll('\\', '\\\\')}\n\n`
}

/** Replaces typographic characters, because the kernel's console font has little more than ASCII. */
const forConsole = (text: string): string =>
  text.replace(/[‘’]/g, "'").replace(/[“”]/g, '"').replaceAll('…', '...')

function linkLines(links: readonly Link[], { warn }: Terminal): string[] {
  const displayedLinks = links
    .filter(
      ({ kind, name }) => DISPLAYED_LINK_KINDS.includes(kind) && !KUBERNETES_INTERFACE_PATTERN.test(name),
    )
    .toSorted((a, b) => Number(b.ips.length > 0) - Number(a.ips.length > 0))
    .slice(0, LINKS_MAX)
  if (displayedLinks.length === 0) return [warn('No network interface was found. A driver may be missing.')]

  const width = Math.max(...displayedLinks.map(({ name }) => name.length))
  return displayedLinks.map(({ name, address, isConnected, ips }) => {
    const isLinkLocal = ips.length > 0 && ips.every((ip) => ip.startsWith('169.254.'))
    const dhcpNote = isLinkLocal ? warn('(no answer from DHCP)') : []
    const note = isConnected ? dhcpNote : warn('not connected')
    return `${name.padEnd(width)}  ${address}  ${[ips, note].flat().join(' ')}`.trimEnd()
  })
}

function musterLines(muster: ScreenInfo['muster'], now: Date, terminal: Terminal): string[] {
  if (muster.kind === 'starting') return ['muster is starting']
  if (muster.kind !== 'running') {
    const label = muster.kind === 'away' ? 'muster is not running:' : 'muster does not answer:'
    return explanationLines(terminal.bad(label), muster.why)
  }

  const { status } = muster
  const overview = buildOverview(status, NO_REPORTS, now, false)
  const [worstProblem, ...otherProblems] = overview.problems
  const view = { status, overview, now, terminal, isRemote: false }
  const waiting = overview.work.find(({ kind }) => kind === 'wait')
  const lines = [
    ...paragraph('', formatClusterSummary(view)),
    ...paragraph('', formatLocalNode(view)),
    `its ID is ${status.self.id}`,
    ...paragraph('waiting for ', waiting?.text),
  ]
  if (worstProblem !== undefined) {
    lines.push(
      '',
      ...limitLines(problemLines({ ...worstProblem, hint: '' }, view)),
      ...paragraph('  hint: ', worstProblem.hint),
    )
  }
  if (otherProblems.length > 0) lines.push(`and ${otherProblems.length} more: \`muster status\` shows all`)
  return lines
}

const explanationLines = (label: string, { message, hint }: Explanation): string[] => [
  ...paragraph('', `${label} ${message}`),
  ...paragraph('  hint: ', hint),
]

const paragraph = (prefix: string, text: string | undefined): string[] =>
  text ? limitLines(wrapText(prefix, text, CONSOLE_WIDTH)) : []

const limitLines = (lines: readonly string[]): string[] =>
  lines.length <= MESSAGE_LINES_MAX
    ? [...lines]
    : [...lines.slice(0, MESSAGE_LINES_MAX - 1), `${lines[MESSAGE_LINES_MAX - 1]} ...`]
