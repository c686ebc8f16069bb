/** Status documents and a fake daemon for API and CLI tests. */

import { Readable } from 'node:stream'
import type { Digest } from '../../../src/core/base/ids.ts'
import type { ClusterGeneration } from '../../../src/core/generations/generation.ts'
import type { RecoveryScan } from '../../../src/core/generations/recovery-scan.ts'
import type { Command, CommandAnswer } from '../../../src/core/plan/commands.ts'
import type { ClusterHealth } from '../../../src/core/status/health.ts'
import type { ClusterMember } from '../../../src/core/status/report.ts'
import type { HistoryEntry, StatusDocument, StatusNode } from '../../../src/core/status/status.ts'
import { eventRoutes } from '../../../src/features/alerts/feature.ts'
import { type APP_ROUTES, HISTORY_ROUTES, WORKLOAD_ROUTES } from '../../../src/features/apps/api.ts'
import type { AppReport } from '../../../src/features/apps/app-report.ts'
import { appRoutes } from '../../../src/features/apps/feature.ts'
import { BackupError } from '../../../src/features/backups/backup-errors.ts'
import { backupRoutes } from '../../../src/features/backups/backup-routes.ts'
import type { BackupListing } from '../../../src/features/backups/list-backups.ts'
import type { Takeover } from '../../../src/features/backups/takeover.ts'
import { BUNDLE_ROUTES } from '../../../src/features/bundles/api.ts'
import type { Bundles } from '../../../src/features/bundles/loaded-bundles.ts'
import { factoryResetRoutes } from '../../../src/features/factory-reset/feature.ts'
import type { ShutdownProgress } from '../../../src/features/shutdown/core/stages.ts'
import { shutdownRoutes } from '../../../src/features/shutdown/feature.ts'
import type { Shutdown } from '../../../src/features/shutdown/shutdown.ts'
import { CLAIM_ROUTES, VOLUME_ROUTES } from '../../../src/features/volumes/api.ts'
import type { DaemonView } from '../../../src/host/api/handlers.ts'
import type { ApiIssuer } from '../../../src/host/api/request-schemas.ts'
import type { AnswerOf, RequestOf } from '../../../src/host/api/routes.ts'
import { type BoundRoute, bindRoutes, type Handlers } from '../../../src/host/api/routing.ts'
import type { ImageAnswer, ImageRequest, PlanSettings, StoredFileAnswer } from '../../../src/host/api/view.ts'
import type { LogEvent } from '../../../src/host/base/log/log.ts'
import type { PeerTraffic } from '../../../src/host/net/mesh/wg.ts'
import { PeerCallError, type PeerRequest } from '../../../src/host/net/rpc/protocol.ts'
import type { CommandIssuer, GuardedCommandBegin } from '../../../src/host/state/core-driver.ts'

const ids = ['12D3KooWAlpha', '12D3KooWBravo', '12D3KooWCharlie', '12D3KooWDelta', '12D3KooWEcho'] as const
const ALPHA = ids[0]

/** Returns what `FeatureContext.members` would return on a machine with this status. */
export const membersIn = ({ nodes }: Pick<StatusDocument, 'nodes'>): ClusterMember[] =>
  nodes.flatMap(({ id, role, address, ...rest }) =>
    role === 'pending'
      ? []
      : { ...rest, role, id: id as ClusterMember['id'], address: address as ClusterMember['address'] },
  )

export const node = (index: number, changes: Partial<StatusNode> = {}): StatusNode => ({
  id: ids[index] ?? `12D3KooWNode${index}`,
  name: `rack-${index + 1}`,
  address: `10.86.0.${index + 1}`,
  role: 'server',
  stage: 'ready',
  alive: true,
  lastSeenMs: index === 0 ? 0 : 420,
  path: index === 0 ? 'self' : 'direct',
  os: { slot: null, version: null, digest: null },
  ...changes,
})

export const readyStatus = (): StatusDocument => ({
  apiVersion: 'muster/v1',
  self: { id: ALPHA, name: 'rack-1', stage: 'ready', address: '10.86.0.1', role: 'server' },
  cluster: {
    id: '4f1d9a0c'.repeat(8),
    network: 'shop-12',
    state: 'formed',
    expect: 3,
    era: '4f1d9a0c'.repeat(8),
    term: 2,
    leader: ids[1],
    planIndex: 14,
  },
  nodes: [node(0), node(1), node(2), node(3, { role: 'agent', path: 'relayed', lastSeenMs: 1_900 })],
  distribution: {
    kind: 'etcd',
    version: '3.4.23',
    healthy: true,
    members: [
      { name: 'rack-1', voter: true, healthy: true },
      { name: 'rack-2', voter: true, healthy: true },
      { name: 'rack-3', voter: true, healthy: true },
    ],
  },
  act: null,
  turns: [],
  rollout: null,
  beside: null,
  waitingFor: [],
  problems: [],
})

export const formingStatus = (): StatusDocument => ({
  ...readyStatus(),
  self: { id: ALPHA, name: 'rack-1', stage: 'founding', address: null, role: 'pending' },
  cluster: {
    id: null,
    network: 'shop-12',
    state: 'founding',
    expect: 3,
    era: null,
    term: 0,
    leader: null,
    planIndex: null,
  },
  nodes: [
    node(0, { address: null, role: 'pending', stage: 'founding' }),
    node(1, { address: null, role: 'pending', stage: null, path: 'none' }),
  ],
  distribution: { kind: 'etcd', version: null, healthy: false, members: [] },
  waitingFor: ['1 more machine: 2 of 3 are here, for 40 s'],
})

export const historyOfThree = (): HistoryEntry[] => [
  {
    index: 0,
    term: 0,
    at: null,
    cause: 'founded',
    node: ALPHA,
    text: 'founded by rack-1, rack-2, rack-3',
    by: null,
  },
  {
    index: 1,
    term: 1,
    at: '2026-01-02T03:04:05.000Z',
    cause: 'initialise',
    node: ALPHA,
    text: 'rack-1 initialises',
    by: null,
  },
  {
    index: 2,
    term: 1,
    at: '2026-01-02T03:04:09.000Z',
    cause: 'joined',
    node: ids[1],
    text: 'rack-2 joined',
    by: null,
  },
]

export const logEvent = (event: string, fields: LogEvent['fields'] = {}): LogEvent => ({
  at: '2026-01-02T03:04:05.678Z',
  level: 'info',
  event,
  fields,
})

type GuardedCommandReport =
  GuardedCommandBegin | { readonly cancelled: number } | { readonly process: string; readonly code: number }

type FeatureHandlers = Handlers<typeof VOLUME_ROUTES & typeof APP_ROUTES & typeof BUNDLE_ROUTES>

/** A fake daemon whose status tests can set. It records the requests that it receives. */
export class FakeDaemon implements DaemonView {
  current: StatusDocument
  commands: string[] = []
  answer: CommandAnswer = { ok: true, message: 'done', hint: null, later: false }
  /** The received commands, each with its issuer. */
  orders: { readonly command: Command; readonly by: CommandIssuer }[] = []
  planSettings: PlanSettings | null = null
  onOrder: () => void = () => undefined
  peers: readonly PeerTraffic[] = []
  token: AnswerOf<'networkToken'> = { generation: 0, token: null }
  surveyAnswer: RecoveryScan = {
    era: null,
    nodes: [],
    proposal: null,
    refused: { message: 'there is nothing to recover', hint: 'see `muster status`' },
  }
  readonly surveys: { readonly from: string | null; readonly by: Pick<CommandIssuer, 'who' | 'why'> }[] = []
  readonly recoveries: { readonly era: Digest; readonly operator: ClusterGeneration['operator'] }[] = []
  kubeconfigAnswer: AnswerOf<'kubeconfig'> = {
    ok: false,
    message: 'this is no server',
    hint: 'ask on a server',
  }
  addresses: string[] = []
  imageAnswer: ImageAnswer = { ok: false, message: 'there is no such image', hint: 'check the reference' }
  images: ImageRequest[] = []
  bundles: Pick<Bundles, 'load' | 'get'> = {
    load: async () => ({ ok: false, message: 'it is damaged', hint: 'copy it again' }),
    get: async () => ({ ok: false, message: 'nobody has it', hint: 'load it' }),
  }
  readonly receivedManifests: RequestOf<'takeManifest'>[] = []
  receivedFiles: string[] = []
  /** The reports received from guarded commands. */
  guardedCommandReports: GuardedCommandReport[] = []
  onGuardedCommand: (report: GuardedCommandReport) => void = () => undefined
  guardedCommandAnswers: CommandAnswer[] = []
  readonly backupRequests: (string | null)[] = []
  found: BackupListing = { backups: [], silent: [], unreadable: [] }
  takeover: Takeover | null = null
  missing: { name: string; why: string; hint: string }[] = []
  readonly backups: Parameters<typeof backupRoutes>[0] = {
    list: async () => this.found,
    save: async (name) => {
      this.backupRequests.push(name)
      const [backup] = this.found.backups
      if (backup === undefined) throw new BackupError('there is no datastore here', 'ask on a server')
      return { ...backup, missing: this.missing }
    },
    open: async (from) => {
      this.backupRequests.push(from)
      const backup = this.found.backups.find(({ about }) => about.name === from)
      if (backup === undefined) throw new BackupError(`no backup is called ${from}`, 'see the list')
      return { ...backup, takeover: this.takeover }
    },
  }
  healthNow: ClusterHealth = { apiVersion: 'muster/v1', machines: [], apps: null, backup: null }
  /** Peer RPC handlers by machine name. `rack-1` is the local machine. Machines without a handler are unreachable. */
  readonly answers = new Map<string, (question: PeerRequest, signal: AbortSignal) => AsyncIterable<unknown>>()
  readonly peerRequests: { readonly node: string | null; readonly question: PeerRequest }[] = []
  readonly #listeners = new Set<(event: LogEvent) => void>()

  constructor(status: StatusDocument = readyStatus()) {
    this.current = status
  }

  featureRoutes = (): BoundRoute[] => [
    ...appRoutes(
      {
        list: async (...request) => [...(await this.apps(...request))],
        applyAgain: () => this.applyAgain(),
        hasLeftovers: (app) => this.hasLeftovers(app),
      },
      (...request) => this.appImages(...request),
    ),
    ...backupRoutes(this.backups),
    ...bindRoutes(BUNDLE_ROUTES, this),
    ...bindRoutes(VOLUME_ROUTES, this),
    ...eventRoutes(
      (...request) => this.askPeer(...request),
      () => this.testEvent(),
    ),
    ...factoryResetRoutes(
      () => this.status().nodes,
      (...request) => this.prepareResetOf(...request),
    ),
    ...shutdownRoutes((request) => this.beginShutdown(request)),
    ...bindRoutes({ claims: CLAIM_ROUTES.claims }, { claims: (...request) => this.claims(...request) }),
    ...EMPTY_APP_ROUTES,
  ]

  get listeners(): number {
    return this.#listeners.size
  }

  setStatus(status: StatusDocument): void {
    this.current = status
    this.emit(logEvent('stage.changed', { stage: status.self.stage }))
  }

  emit(event: LogEvent): void {
    for (const listener of this.#listeners) listener(event)
  }

  status(): StatusDocument {
    return this.current
  }

  /** The webhook's answer to a test event. */
  receiver: CommandAnswer = { ok: true, message: 'ntfy.sh answers with 200', hint: null, later: false }

  localVolumes: FeatureHandlers['localVolumes'] = () => ({ ok: true, volumes: [], unsaved: [] })
  claims: Handlers<typeof CLAIM_ROUTES>['claims'] = () => ({ ok: true, claims: [] })
  volumeBackups: FeatureHandlers['volumeBackups'] = () => NO_VOLUMES
  deletedClaims: FeatureHandlers['deletedClaims'] = () => NO_VOLUMES
  setAsideCopies: FeatureHandlers['setAsideCopies'] = () => NO_VOLUMES
  discardCopy: FeatureHandlers['discardCopy'] = () => NO_VOLUMES
  runVolume: FeatureHandlers['runVolume'] = () => NO_VOLUMES
  volumeFile: FeatureHandlers['volumeFile'] = () => new Response()
  orderVolume: FeatureHandlers['orderVolume'] = () => NO_VOLUMES

  async testEvent(): Promise<CommandAnswer> {
    return this.receiver
  }

  history(): HistoryEntry[] {
    return historyOfThree()
  }

  subscribe(listener: (event: LogEvent) => void): () => void {
    this.#listeners.add(listener)
    return () => this.#listeners.delete(listener)
  }

  traffic(): Promise<readonly PeerTraffic[]> {
    return Promise.resolve(this.peers)
  }

  health(): Promise<ClusterHealth> {
    return Promise.resolve(this.healthNow)
  }

  appsNow: readonly AppReport[] = []

  leftovers: readonly string[] = []

  applyAgain = (): Promise<boolean> => Promise.resolve(false)

  appImages: FeatureHandlers['appImages'] = () => ({ archives: [], machines: [] })

  hasLeftovers(app: string): Promise<boolean | null> {
    return Promise.resolve(this.leftovers.includes(app))
  }

  apps(_withObjects?: boolean, _checked?: string): Promise<readonly AppReport[]> {
    return Promise.resolve(this.appsNow)
  }

  metrics(): Promise<string> {
    return Promise.resolve('muster_ready 1\n')
  }

  settings(): PlanSettings | null {
    const { planSettings: plan, appsNow } = this
    if (!plan?.settings.k3s || appsNow.length === 0) return plan
    const manifests = appsNow.map(({ name, sha256 }) => ({ name, sha256, url: null }))
    return { ...plan, settings: { ...plan.settings, k3s: { ...plan.settings.k3s, manifests } } }
  }

  loadBundle: FeatureHandlers['loadBundle'] = ({ path }, signal) => this.bundles.load(path, signal)
  bundleFile: FeatureHandlers['bundleFile'] = (wanted, signal) => this.bundles.get(wanted, signal)

  takeFile({ path }: RequestOf<'takeFile'>): Promise<StoredFileAnswer> {
    this.receivedFiles.push(path)
    return Promise.resolve({ ok: true, sha256: 'ef'.repeat(32) })
  }

  takeManifest(manifest: RequestOf<'takeManifest'>): Promise<StoredFileAnswer> {
    this.receivedManifests.push(manifest)
    return Promise.resolve({ ok: true, sha256: 'ef'.repeat(32) })
  }

  networkToken(): AnswerOf<'networkToken'> {
    return this.token
  }

  kubeconfig({ address }: RequestOf<'kubeconfig'>): Promise<AnswerOf<'kubeconfig'>> {
    this.addresses.push(address)
    return Promise.resolve(this.kubeconfigAnswer)
  }

  uploads: Pick<DaemonView, 'upload' | 'uploadPiece'> = {
    upload: ({ size }) => ({ ok: true, bytes: size }),
    uploadPiece: () => ({ ok: false, message: 'no file is expected', hint: 'announce it' }),
  }
  compareBlocks: DaemonView['compareBlocks'] = ({ offset }) => ({ ok: true, bytes: offset, lacks: null })
  upload: DaemonView['upload'] = (...asked) => this.uploads.upload(...asked)
  uploadPiece: DaemonView['uploadPiece'] = (...asked) => this.uploads.uploadPiece(...asked)

  redactedSettings: DaemonView['redactedSettings'] = () => ({
    operators: ['boss'],
    readers: [],
    text: 'muster: {}',
  })

  imageProgress: DaemonView['imageProgress'] = async () => null
  checkImageSize: DaemonView['checkImageSize'] = async () => ({ ok: true })
  imageWarnings: DaemonView['imageWarnings'] = async () => []
  pastUpgrades: DaemonView['pastUpgrades'] = () => ({ underWay: null, failed: [] })

  image(wanted: ImageRequest): Promise<ImageAnswer> {
    this.images.push(wanted)
    return Promise.resolve(this.imageAnswer)
  }

  askPeer(
    node: string | null,
    { about }: { about: string },
    request: object,
    signal: AbortSignal,
  ): Promise<AsyncIterable<unknown>> {
    const question = { about, ...request }
    this.peerRequests.push({ node, question })
    const answer = this.answers.get(node ?? 'rack-1')
    if (answer !== undefined) return Promise.resolve(answer(question, signal))
    return Promise.reject(new PeerCallError('MUSTER_E_SILENT', `${node} does not answer`, 'see its status'))
  }

  departureWarnings: DaemonView['departureWarnings'] = () => ({ warnings: [] })

  checkDeparture: DaemonView['checkDeparture'] = () => ({
    ok: true,
    message: '',
    hint: null,
    later: false,
    effects: [],
  })

  prepareResetOf: Parameters<typeof factoryResetRoutes>[1] = async () => ({ ok: true, way: 'muster' })

  readonly shutdowns: Parameters<Shutdown['begin']>[0][] = []
  shutdownProgress: readonly ShutdownProgress[] = []

  beginShutdown(request: Parameters<Shutdown['begin']>[0]): CommandAnswer | AsyncIterable<ShutdownProgress> {
    this.shutdowns.push(request)
    return this.answer.ok ? Readable.from(this.shutdownProgress) : this.answer
  }

  adopt(): CommandAnswer {
    this.commands.push('adopt')
    return this.answer
  }

  reset(): CommandAnswer {
    this.commands.push('reset')
    return this.answer
  }

  beginGuardedCommand(errand: GuardedCommandBegin): Promise<CommandAnswer> {
    this.#record(errand)
    return Promise.resolve(this.guardedCommandAnswers.shift() ?? this.answer)
  }

  drainAnswers: CommandAnswer[] = []

  drainForGuardedCommand(): Promise<CommandAnswer> {
    return Promise.resolve(this.drainAnswers.shift() ?? this.answer)
  }

  cancelGuardedCommand(attempt: number): void {
    this.#record({ cancelled: attempt })
  }

  endGuardedCommand(process: string, code: number): void {
    this.#record({ process, code })
  }

  #record(report: GuardedCommandReport): void {
    this.guardedCommandReports.push(report)
    this.onGuardedCommand(report)
  }

  survey({ from, ...by }: RequestOf<'survey'>): Promise<RecoveryScan> {
    this.surveys.push({ from, by })
    return Promise.resolve(this.surveyAnswer)
  }

  recover(era: Digest, operator: ClusterGeneration['operator']): Promise<CommandAnswer> {
    this.recoveries.push({ era, operator })
    return Promise.resolve(this.answer)
  }

  order(command: Command, by: ApiIssuer): Promise<CommandAnswer> {
    this.orders.push({ command, by })
    this.onOrder()
    return Promise.resolve(this.answer)
  }
}

/** Empty answers of the routes that the app commands call before a change. A test's own routes must precede them. */
const EMPTY_APP_ROUTES = bindRoutes(
  {
    servedKinds: WORKLOAD_ROUTES.servedKinds,
    musterPorts: WORKLOAD_ROUTES.musterPorts,
    configReaders: WORKLOAD_ROUTES.configReaders,
    appHistory: HISTORY_ROUTES.appHistory,
  },
  {
    servedKinds: () => ({ kinds: [] }),
    musterPorts: () => ({ ports: [] }),
    configReaders: () => ({ readers: [] }),
    appHistory: () => ({ names: [], versions: [] }),
  },
)

const NO_VOLUMES = {
  ok: false,
  message: 'this machine does not run the Kubernetes API',
  hint: 'ask a server',
} as const
