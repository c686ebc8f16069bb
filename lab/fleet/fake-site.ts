/** A one-machine site in memory, for the real remote API to serve. It applies commands at once. */
import { generateKeyPairSync } from 'node:crypto'
import { readManifest } from '../../src/config/manifest/read-manifest.ts'
import type { NodeId } from '../../src/core/base/ids.ts'
import { MAX_FORMAT_LEVEL } from '../../src/core/base/levels.ts'
import type { ClusterSettings } from '../../src/core/base/settings.ts'
import { defaultKubernetesSettings, withManifests } from '../../src/core/kubernetes/settings.ts'
import { fromOldSettingsChange } from '../../src/core/old-formats/settings.ts'
import type { FailedImage } from '../../src/core/os/repeated-upgrade.ts'
import { settingsBasisError } from '../../src/core/plan/basis.ts'
import { isRefusal } from '../../src/core/plan/changes/refusal.ts'
import { changeRevokedKeys } from '../../src/core/plan/changes/revoked-keys.ts'
import {
  acceptedAnswer,
  applySettingsChange,
  type Command,
  type CommandAnswer,
  levelOfCommand,
  refusedAnswer,
} from '../../src/core/plan/commands.ts'
import { labelsOfKeys } from '../../src/core/plan/key-labels.ts'
import type { Plan } from '../../src/core/plan/plan.ts'
import type { HistoryEntry, StatusDocument, StatusRollout } from '../../src/core/status/status.ts'
import { APP_ROUTES, HISTORY_ROUTES, type Readiness, WORKLOAD_ROUTES } from '../../src/features/apps/api.ts'
import type { AppReport } from '../../src/features/apps/app-report.ts'
import { toAppObject } from '../../src/features/apps/cli/manifest-source.ts'
import type { Reader } from '../../src/features/apps/core/restarts.ts'
import { type Drift, RELEASE_ROUTES, type ReleaseRecord } from '../../src/features/apps/release-api.ts'
import { CLAIM_ROUTES, VOLUME_ROUTES } from '../../src/features/volumes/api.ts'
import type { DaemonView } from '../../src/host/api/handlers.ts'
import { type BoundRoute, bindRoutes } from '../../src/host/api/routing.ts'
import { sha256Hex } from '../../src/host/base/files/checksum.ts'
import { peerIdFromKey } from '../../src/host/state/identity/peer-id.ts'

const apiVersion = 'muster/v1' as const

export class FakeSite {
  readonly key = generateKeyPairSync('ed25519').privateKey
  readonly id = peerIdFromKey(this.key) as NodeId
  readonly commands: Command[] = []
  /** Has an entry for each change of the settings, whose text is the command’s reason. */
  readonly history: HistoryEntry[] = []
  readonly failedImages: FailedImage[] = []
  readonly unblocked: { name: string; keepCurrent: boolean | undefined }[] = []
  readonly #apps = new Map<string, AppReport>()
  readonly #texts = new Map<string, string>()
  readonly #record: ReleaseRecord = {}
  keys: Pick<Plan, 'labels' | 'revokedKeys'> = {}
  level: number = MAX_FORMAT_LEVEL
  /** The highest format level of the site's muster. */
  supportedLevel: number = MAX_FORMAT_LEVEL
  /** Further routes to serve, and a listener for the commands that belong to them. */
  extension: { readonly routes: readonly BoundRoute[]; apply(command: Command): void } | null = null
  statusRequests = 0
  canListApps = true
  canAccessRecord = true
  canCheckLeftovers = true
  /** Further servers of the site, by name, and whether each is running. */
  otherServers: Readonly<Record<string, boolean>> = {}
  drift: Drift[] = []
  network: string
  settings: ClusterSettings
  digest: string | null = null
  rollout: StatusRollout | null = null
  /** The state that the next image rollout reaches. */
  nextRollout: Partial<StatusRollout> = {}
  readers: Reader[] = []
  /** Returns overrides for the default app readiness, which is a full day without restarts or blockers. */
  readiness = (_app: string): Partial<Readiness> => ({})

  constructor(network: string, operator: NodeId, settings: ClusterSettings) {
    this.network = network
    this.settings = { ...settings, operators: [operator] }
  }

  setApp(name: string, text: string): void {
    const reading = readManifest(Buffer.from(text), name)
    const objects = reading.kind === 'manifest' ? reading.objects.map(toAppObject) : null
    this.#apps.set(name, { name, sha256: sha256Hex(text), state: 'applied', reason: null, objects })
    this.#texts.set(sha256Hex(text), text)
    this.#listApps()
  }

  manifestOf(app: string): string | null {
    return this.#texts.get(this.#apps.get(app)?.sha256 ?? '') ?? null
  }

  #listApps(): void {
    const manifests = [...this.#apps.values()].map(({ name, sha256 }) => ({ name, sha256, url: null }))
    this.settings = {
      ...this.settings,
      k3s: withManifests(this.settings.k3s ?? defaultKubernetesSettings(), manifests),
    }
  }

  /** Returns a refusal, or null after it has applied the command. */
  #order(command: Command, why: string | null): CommandAnswer | null {
    if (levelOfCommand(command) > this.level) return refusedAnswer('the format level is too low', 'raise it')
    if (command.verb === 'raise' && command.level > this.supportedLevel)
      return refusedAnswer('muster on till is too old', 'update it')
    if ('dryRun' in command) return null
    if (command.verb === 'config') {
      const settings = applySettingsChange(this.settings, fromOldSettingsChange(command.settings))
      const revoked = changeRevokedKeys(this.keys, settings, command)
      if (isRefusal(revoked)) return refusedAnswer(revoked.refused, revoked.hint)
      this.keys = {
        ...revoked,
        labels: labelsOfKeys(settings, [...(this.keys.labels ?? []), ...(command.labels ?? [])]),
      }
      this.settings = settings
      this.history.push({
        index: this.commands.length,
        term: 1,
        at: null,
        cause: 'configured',
        node: null,
        by: null,
        text: why ?? '',
      })
    }
    this.#apply(command)
    return null
  }

  #apply(command: Command): void {
    const number = this.commands.push(command)
    this.extension?.apply(command)
    if (command.verb === 'raise') this.level = command.level
    if (command.verb === 'manifest' && command.file !== null)
      this.setApp(command.name, this.#texts.get(command.file.sha256) ?? '')
    if (command.verb === 'manifest' && command.file === null) {
      this.#apps.delete(command.name)
      this.#listApps()
    }
    if (command.verb !== 'upgrade') return
    const { version: target, images } = command.target
    this.rollout = {
      kind: 'os',
      number,
      state: 'done',
      reason: null,
      target,
      digests: images.map(({ digest }) => digest),
      isBack: false,
      nodes: [],
      ...this.nextRollout,
    }
    if (this.rollout.state === 'done') this.digest = images[0]?.digest ?? null
  }

  #status(): StatusDocument {
    this.statusRequests += 1
    const { id, network, digest, rollout } = this
    const self = { id, name: 'till', stage: 'ready', address: null, role: 'server' } as const
    const plan = { era: sha256Hex(id), planIndex: this.commands.length, level: this.level }
    return {
      ...{ apiVersion, self, rollout, act: null, turns: [], beside: null, waitingFor: [], problems: [] },
      cluster: { id, network, state: 'formed', expect: 1, term: 1, leader: id, ...plan },
      nodes: Object.entries({ till: true, ...this.otherServers }).map(([name, alive]) => ({
        ...{ ...self, name, alive, lastSeenMs: 0, path: 'self', level: this.supportedLevel },
        os: { slot: 'a', version: null, digest },
      })),
      distribution: { kind: 'k3s', version: 'v1.36.3+k3s1', healthy: true, members: [] },
    }
  }

  /** Returns the handlers that `muster sites` and `muster sites apply` use. */
  view(): DaemonView {
    const { apps, appImages, hasLeftovers } = APP_ROUTES
    const steady = {
      blockers: [],
      failingCronJobs: [],
      urls: [],
      restarts: 0,
      isUnknown: false,
      steadyMs: 86_400_000,
    }
    const view: Partial<DaemonView> = {
      status: () => this.#status(),
      settings: () => ({ index: this.commands.length, settings: this.settings }),
      redactedSettings: async () => {
        const { operators, readers = [] } = this.settings
        return { operators, readers, labels: this.keys.labels, revoked: this.keys.revokedKeys, text: '' }
      },
      history: () => this.history,
      health: async () => ({ apiVersion, machines: [], apps: [], backup: null }),
      imageWarnings: async () => [],
      pastUpgrades: () => ({ underWay: null, failed: this.failedImages }),
      subscribe: () => () => undefined,
      takeManifest: async ({ text }) => {
        this.#texts.set(sha256Hex(text), text)
        return { ok: true, sha256: sha256Hex(text) }
      },
      order: async (command, { basis, why }) =>
        settingsBasisError(this.settings, basis ?? {}) ?? this.#order(command, why) ?? acceptedAnswer('done'),
      featureRoutes: () => [
        ...(this.extension?.routes ?? []),
        ...bindRoutes(
          { claims: CLAIM_ROUTES.claims, localVolumes: VOLUME_ROUTES.localVolumes },
          {
            claims: () => ({ ok: true, claims: [] }),
            localVolumes: () => ({ ok: true, volumes: [], unsaved: [], notCopied: [] }),
          },
        ),
        ...bindRoutes(
          {
            apps,
            appImages,
            hasLeftovers,
            ...HISTORY_ROUTES,
            ...RELEASE_ROUTES,
            readiness: WORKLOAD_ROUTES.readiness,
            finishRollback: WORKLOAD_ROUTES.finishRollback,
            configReaders: WORKLOAD_ROUTES.configReaders,
            musterPorts: WORKLOAD_ROUTES.musterPorts,
            createNamespace: WORKLOAD_ROUTES.createNamespace,
            servedKinds: WORKLOAD_ROUTES.servedKinds,
          },
          {
            apps: () => {
              if (!this.canListApps) throw new Error('Kubernetes does not answer')
              return { apiVersion, apps: [...this.#apps.values()] }
            },
            finishRollback: ({ name, keepCurrent }) => {
              this.unblocked.push({ name, keepCurrent })
              return { isRestarted: false, pods: [`${name}-0`] }
            },
            appHistory: ({ app }) => {
              const sha256 = this.#apps.get(app)?.sha256 ?? ''
              const version = { number: 1, sequence: 1, sha256, content: sha256, at: null, archives: [] }
              return {
                names: [...this.#apps.keys()],
                versions: [{ ...version, who: 'anna', why: 'hot fix' }],
              }
            },
            markRollback: () => ({}),
            appManifest: ({ app }) => ({ text: this.manifestOf(app) }),
            drift: () => ({ drift: this.drift, unread: [] }),
            releaseRecord: () => {
              if (!this.canAccessRecord) throw new Error('Kubernetes does not answer')
              return { record: this.#record }
            },
            recordRelease: ({ entries }) => {
              if (!this.canAccessRecord) throw new Error('Kubernetes does not answer')
              for (const [part, entry] of Object.entries(entries))
                if (entry === null) delete this.#record[part]
                else this.#record[part] = entry
              return {}
            },
            configReaders: () => ({ readers: this.readers }),
            musterPorts: () => ({ ports: [] }),
            createNamespace: () => ({ isNew: false }),
            servedKinds: () => ({ kinds: [] }),
            appImages: () => ({ archives: [], machines: [] }),
            hasLeftovers: () => ({
              apiVersion,
              hasLeftovers: !this.canCheckLeftovers,
              isChecked: this.canCheckLeftovers,
            }),
            readiness: () => ({
              apps: [...this.#apps.values()].map((app) => ({
                ...app,
                ...steady,
                ...this.readiness(app.name),
              })),
            }),
          },
        ),
      ],
    }
    return view as DaemonView
  }
}
