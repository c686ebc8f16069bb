/** What a daemon tells people beyond its status: any machine's logs, events and support archives. */

import type { NodeId } from '../../core/base/ids.ts'
import type { HostProblem } from '../../core/base/problem.ts'
import type { ClusterSettings } from '../../core/base/settings.ts'
import type { Token } from '../../core/base/token.ts'
import type { CommandAnswer } from '../../core/plan/commands.ts'
import { isServer } from '../../core/plan/plan.ts'
import type { Outage } from '../../core/status/apps/outages.ts'
import type { ClusterEvent } from '../../core/status/cluster-events.ts'
import type { OnBug } from '../../core/status/guard.ts'
import { deliveredByOthers } from '../../features/alerts/delivered-events.ts'
import { startEventDelivery } from '../../features/alerts/delivery.ts'
import { startOutageWatch } from '../../features/alerts/outage-watch.ts'
import type { Webhook } from '../../features/alerts/webhook.ts'
import type { ImageReport } from '../../features/apps/images/app-images.ts'
import type { Log } from '../base/log/log.ts'
import type { ProgramOffer, ProgramRequest } from '../distribution/kubernetes/program/from-servers.ts'
import type { Holding, HoldingRequest } from '../distribution/kubernetes/program/holdings.ts'
import type { Content } from '../downloads/content.ts'
import { type InquiryRouter, startInquiryRouter } from '../net/rpc/peers.ts'
import {
  type AnswerInquiry,
  PeerCallError,
  type PowerQuestion,
  type ServingQuestion,
} from '../net/rpc/protocol.ts'
import type { LocalHealth } from '../observe/health/local-health.ts'
import { startJournal } from '../observe/journal/journal.ts'
import { ownSystemdUnit } from '../observe/journal/journald.ts'
import { secretsIn } from '../observe/journal/known-secrets.ts'
import { ownSecrets, passwordsInFiles, type SettingsWithPasswords } from '../observe/journal/own-secrets.ts'
import { programLogOf, secretPathsOf } from '../observe/journal/program-logs.ts'
import { Redactor } from '../observe/journal/redactor.ts'
import type { DaemonPaths } from '../observe/left-running.ts'
import { CHECKS_BESIDE_MESH, type PreflightConfig, runCheck } from '../observe/preflight/checks.ts'
import { type CheckResult, checkEnvironment } from '../observe/preflight/environment.ts'
import { supportFiles } from '../observe/support/support-files.ts'
import { guardedCommandDirectory, readGuardedCommandOutput } from '../os/guarded-commands/output.ts'
import type { CoreDriver } from '../state/core-driver.ts'
import type { Identity } from '../state/identity/identity.ts'

export interface InquiryOptions {
  readonly config: DaemonPaths &
    SettingsWithPasswords &
    Omit<PreflightConfig, 'cluster' | 'mayServe'> & {
      readonly settings: { readonly cluster: ClusterSettings }
      readonly events: Pick<Webhook, 'url' | 'key' | 'format'> | null
      readonly origin: { readonly caFile: string | null }
    }
  readonly version: string
  applyAgain(app: { readonly name: string; readonly sha256: string }): void
  hasLeftovers(name: string): Promise<boolean>
  readonly log: Log
  readonly onBug: OnBug
  readonly driver: Pick<CoreDriver, 'status' | 'history' | 'settings' | 'isMember' | 'plan'>
  readonly identity: Identity
  readonly tokens: () => readonly Token[]
  /** How the mesh's datagrams reached each peer lately. */
  readonly paths: () => object
  readonly health: LocalHealth
  readonly machineFile: () => readonly object[]
  readonly appImages: () => ImageReport
  /** @until 15 */
  answerPower(question: PowerQuestion, from: NodeId): Promise<unknown>
  answerServing(question: ServingQuestion, from: NodeId): Promise<readonly unknown[]>
  readonly manifests: (withObjects: boolean, checked?: string) => AsyncIterable<unknown>
  readonly content: Pick<Content, 'adoptFromPeer' | 'isShared'>
  readonly give: (wish: ProgramRequest) => Promise<ProgramOffer | null>
  readonly holding: (request: HoldingRequest) => Promise<Holding>
  readonly settings: () => Readonly<Record<string, string>>
  readonly shutdown: {
    isQuiet(about: 'machines' | 'apps'): boolean
  }
}

export interface Inquiry extends InquiryRouter {
  testEvent(): Promise<CommandAnswer>
  problems(): HostProblem[]
  outages(): readonly Outage[]
}

export function startInquiry(parts: InquiryOptions): Inquiry {
  const { config, version, log, driver, identity, tokens, paths, settings, health } = parts
  const { status, history } = driver
  const secrets = async (): Promise<string[]> => [
    ...ownSecrets(identity, tokens(), config),
    ...passwordsInFiles(config),
    ...(await secretsIn(secretPathsOf(config))),
  ]
  const journal = startJournal({
    log,
    unit: ownSystemdUnit(process.env),
    program: () => {
      const kind = driver.settings()?.settings.distribution
      return kind === undefined ? null : programLogOf(kind, config)
    },
    secrets,
  })
  const notices = startEventDelivery({
    directory: config.stateDirectory,
    status,
    history,
    webhook: config.events && {
      ...config.events,
      origin: { caFile: config.origin.caFile, env: config.origin.proxies.reveal() },
    },
    outages: (): readonly Outage[] => watch.outages(),
    isQuiet: () => parts.shutdown.isQuiet('machines'),
    deliveredByOthers: (ids, signal) => deliveredByOthers(inquiries, status(), ids, signal),
    log: log.write,
    onBug: parts.onBug,
  })
  const checks = async (): Promise<CheckResult[]> => {
    const { cluster } = config.settings
    const names = CHECKS_BESIDE_MESH.map(async (name) => {
      const problems = await runCheck(name, { ...config, cluster, mayServe: true })
      return { name, about: '', problems }
    })
    return [...(await Promise.all(names)), ...(await checkEnvironment({ cluster, peers: [] }))]
  }

  const isFromServer = (from: NodeId | undefined): boolean => {
    const plan = driver.plan()
    return plan !== null && from !== undefined && isServer(plan, from)
  }

  /** For what only root may do here: the token is enough to become an agent. */
  const requireServer = (from: NodeId | undefined): void => {
    if (from === undefined || isFromServer(from)) return
    throw new PeerCallError(
      'MUSTER_E_NOT_SERVER',
      'only a server may ask for this',
      'run the command on a server',
    )
  }

  const answer: AnswerInquiry = async function* (question, signal, from) {
    switch (question.about) {
      case 'logs':
        return yield* journal.read(question, signal)
      case 'events':
        return yield* eventsOf(notices, question.follow, signal)
      case 'told':
        return yield* notices.delivered(question.ids)
      case 'health':
        return yield await health.machine()
      case 'apps':
        return yield* new Redactor(await secrets()).redactAll(await health.apps(question.brief === true))
      case 'app-remarks':
        return yield await health.remarks()
      case 'volumes':
        return yield* await health.volumes()
      case 'outages':
        return yield* watch.outages().filter(({ isRisk }) => question.risks || !isRisk)
      case 'manifests':
        return yield* parts.manifests(question.objects, question.checked)
      case 'apply-again':
        requireServer(from)
        return parts.applyAgain(question)
      case 'app-images':
        return yield parts.appImages()
      case 'leftovers':
        return yield { hasLeftovers: await parts.hasLeftovers(question.name) }
      case 'program': {
        const given = await parts.give(question)
        if (given !== null) yield given
        return
      }
      case 'holding':
        return yield await parts.holding(question)
      case 'store':
        if (!isFromServer(from)) return
        await parts.content.adoptFromPeer(question, signal)
        return yield question.sha256
      case 'file':
        if (await parts.content.isShared(question.sha256)) yield question.sha256
        return
      case 'machine-file':
        requireServer(from)
        return yield* parts.machineFile()
      case 'errand-output': {
        requireServer(from)
        const censor = new Redactor(await secrets())
        return yield* await readGuardedCommandOutput(guardedCommandDirectory(config.stateDirectory), (line) =>
          censor.redactLine('output', line),
        )
      }
      case 'shutdown':
      case 'factory-reset':
        return yield await parts.answerPower(question, from ?? identity.id)
      case 'serving-survey':
      case 'serving-probe':
        return yield* await parts.answerServing(question, from ?? identity.id)
      case 'support': {
        const censor = new Redactor(await secrets())
        const events = notices.recent()
        const files = {
          version,
          status: status(),
          history: history(),
          events,
          paths,
          checks,
          settings,
          journal,
          censor,
        }
        return yield* supportFiles(files, signal)
      }
    }
  }
  const inquiries = startInquiryRouter({ status, isMember: driver.isMember, log: log.write, answer })
  const watch = startOutageWatch({
    status,
    ask: inquiries.ask,
    stored: notices.storedOutages,
    isQuiet: () => parts.shutdown.isQuiet('apps'),
    onBug: parts.onBug,
  })
  return {
    ...inquiries,
    testEvent: notices.test,
    problems: notices.problems,
    outages: watch.outages,
    async stop() {
      await watch.stop()
      await inquiries.stop()
      await notices.stop()
      journal.stop()
    },
  }
}

async function* eventsOf(
  notices: Pick<ReturnType<typeof startEventDelivery>, 'recent' | 'follow'>,
  follow: boolean,
  signal: AbortSignal,
): AsyncGenerator<ClusterEvent> {
  const waiting: ClusterEvent[] = [...notices.recent()]
  let wake = (): void => undefined
  const end = follow
    ? notices.follow((notice) => {
        waiting.push(notice)
        wake()
      })
    : () => undefined
  const leave = (): void => wake()
  signal.addEventListener('abort', leave)
  try {
    for (;;) {
      yield* waiting.splice(0)
      if (!follow || signal.aborted) return
      if (waiting.length > 0) continue
      await new Promise<void>((resolve) => {
        wake = resolve
      })
    }
  } finally {
    signal.removeEventListener('abort', leave)
    end()
  }
}
