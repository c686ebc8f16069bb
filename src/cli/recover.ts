/**
 * Implements `muster recover` for a cluster that has permanently lost quorum. The command starts a recovery from the
 * surviving servers, or confirms a recovery that another server has started.
 */

import type { Command as CliCommand } from 'commander'
import type { GenerationProposal, RecoveryScan, ScannedNode } from '../core/generations/recovery-scan.ts'
import { hasKubernetes } from '../core/status/status.ts'
import { currentUserAtHost, readReasonAndKey } from './framework/cluster-command.ts'
import {
  type Context,
  type JsonOption,
  type SocketOption,
  withJson,
  withSocket,
} from './framework/context.ts'
import { fetchDepartureWarnings } from './framework/departure.ts'
import { CliError, EXIT } from './framework/errors.ts'
import { HELP_GROUPS } from './framework/help-groups.ts'
import { confirm, requireTerminalOrYes } from './terminal/confirm.ts'
import { sanitizeText } from './terminal/sanitize.ts'
import { formatTable } from './terminal/table.ts'

interface RecoverOptions extends JsonOption, SocketOption {
  readonly dryRun?: true
  readonly from?: string
  readonly key?: string
  readonly why?: string
  readonly yes?: true
}

const HELP = `
Use this command only if a majority of the servers or datastore members is permanently lost. If those machines can come
back, power them on instead. Run the command on a surviving server. It refuses to run while the cluster has quorum, and
asks for confirmation before it changes anything. If the datastore must be rebuilt, all pods restart.

With an operator key (--key), run the command once, and the other machines follow. Without a key, repeat it on every
surviving server and agent. If the other machines have already recovered without this machine, the same command makes it
rejoin them.

Exit codes: 0 success, 1 failed, rejected or cancelled, 2 usage error, 3 daemon unreachable. JSON output:
{"survey", "ok", "message", "hint"}; with --dry-run {"survey"}.

Examples:
  muster recover --dry-run
  muster recover --from rack-3 --why "the other two were destroyed"
  muster recover --key operator.pem --yes`

const VOLUMES_UNKNOWN =
  'The dropped machines may have the only copy of a volume’s newest writes, so keep their disks. After the recovery, `muster volume list` shows each volume’s machine and its last backup.'

export function addRecover(program: CliCommand, context: Context): void {
  withSocket(withJson(program.command('recover')))
    .helpGroup(HELP_GROUPS.repair)
    .summary('regain a lost quorum from the surviving servers, without a backup')
    .description(
      'Recovers a cluster that has permanently lost most of its servers, using the servers that remain.',
    )
    .option('--dry-run', 'show what is left and what would be lost, without changing anything')
    .option('--from <node>', 'the server whose copy of the datastore to use (default: the newest)')
    .option('--key <file>', 'sign the recovery with this operator key')
    .option('--why <text>', 'a reason to record in the history')
    .option('--yes', 'skip the confirmation prompt')
    .addHelpText('after', HELP)
    .action((options: RecoverOptions) => recover(options, context))
}

async function recover(options: RecoverOptions, context: Context): Promise<void> {
  const { why: reason, key } = readReasonAndKey(options, context)
  const shouldPrompt = options.yes !== true && options.dryRun !== true
  if (shouldPrompt) requireTerminalOrYes(context.io)

  const client = context.connect(options)
  const scan = await client.survey({ from: options.from ?? null, who: currentUserAtHost(), why: reason })
  const { proposal, refused } = scan
  if (!options.json) context.print(formatScan(scan).map(sanitizeText).join('\n'))
  for (const line of await fetchDepartureWarnings(client, proposal?.dropped ?? [])) context.printNote(line)

  if (proposal !== null && proposal.dropped.length > 0 && hasKubernetes(await client.status())) {
    context.printNote(VOLUMES_UNKNOWN)
  }

  if (options.dryRun) {
    if (options.json) context.printJson({ survey: scan })
    else if (refused !== null) context.print(sanitizeText(`${refused.message}: ${refused.hint}`))
    return context.setExitCode(proposal === null ? EXIT.failed : EXIT.fine)
  }

  if (proposal === null) {
    const { message, hint } = refused ?? {
      message: 'the cluster cannot be recovered from this machine',
      hint: 'run `muster status` to see which servers still work, and repeat the command on one of them',
    }
    throw new CliError('MUSTER_E_REFUSED', message, hint)
  }

  if (shouldPrompt) await confirm(confirmationQuestion(proposal), context.io)
  const { ok, message, hint } = await client.recover(proposal.id, key?.signGeneration(proposal.id) ?? null)
  if (!ok) {
    throw new CliError('MUSTER_E_REFUSED', message, hint ?? '`muster status` shows the state of the cluster')
  }

  if (options.json) context.printJson({ survey: scan, ok, message, hint })
  else context.print([message, ...(hint === null ? [] : [`  ${hint}`])].map(sanitizeText).join('\n'))
}

function formatScan({ nodes, proposal }: RecoveryScan): string[] {
  const rows = nodes.map((node) => [
    node.name,
    node.role,
    planText(node),
    datastoreText(node),
    node.blocked ?? '',
  ])
  const lines = formatTable(['NODE', 'ROLE', 'PLAN', 'DATASTORE', 'PROBLEM'], rows)
  if (proposal === null) return lines
  return [...lines, '', ...proposalText(proposal)]
}

const planText = ({ answers: isReachable, plan }: ScannedNode): string =>
  isReachable && plan !== null ? `${plan.term}.${plan.index}` : 'does not answer'

function datastoreText({ datastore }: ScannedNode): string {
  if (datastore === null) return ''
  const { epoch, healthy, logIndex } = datastore
  return `epoch ${epoch}${logIndex === null ? '' : `, up to ${logIndex}`}${healthy ? ', healthy' : ''}`
}

const PROPOSAL_HEADINGS: Readonly<Record<GenerationProposal['kind'], string>> = {
  new: 'The cluster can be recovered as a new cluster generation',
  confirm: 'Another server began a new cluster generation, and is waiting for this one to confirm it',
  follow: 'The others began a new cluster generation without this machine, which can follow them',
}

function proposalText({ id, kind, survivors, plan, consequences, waitsFor }: GenerationProposal): string[] {
  const lines = [
    `${PROPOSAL_HEADINGS[kind]}: ${id.slice(0, 12)}, from plan ${plan.term}.${plan.index}`,
    `  servers: ${survivors.join(', ')}`,
    ...consequences.map((text) => `  - ${text}`),
  ]
  const needsOneConfirmation = waitsFor.length <= 1
  return needsOneConfirmation
    ? lines
    : [...lines, `  to be confirmed on ${waitsFor.join(', ')}, unless an operator signs it`]
}

const confirmationQuestion = ({ kind, dropped }: GenerationProposal): string =>
  kind === 'follow'
    ? 'This machine will join the recovered cluster, and lose any changes that the recovered cluster does not have.'
    : `This cannot be undone.${dropped.length > 0 ? ` Make sure that ${dropped.join(', ')} will not come back by themselves.` : ''}`
