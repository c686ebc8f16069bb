/**
 * Chooses the webhook in effect on this machine. Servers find the cluster's webhook in the plan. Agents fetch it from a
 * server and store it encrypted, so that they can still report the loss of all servers.
 */
import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import * as z from 'zod'
import { errorText } from '../../core/base/error-text.ts'
import type { Digest } from '../../core/base/ids.ts'
import type { HostProblem } from '../../core/base/problem.ts'
import { digestSchema } from '../../core/base/record.ts'
import { Secret } from '../../core/base/secret.ts'
import { isServer, memberOf } from '../../core/plan/plan.ts'
import { ControllerLoop } from '../../host/base/controller-loop.ts'
import { writeDurably } from '../../host/base/files/durable-file.ts'
import { readJsonFile } from '../../host/base/files/json.ts'
import type { FeatureContext } from '../../host/daemon/feature.ts'
import { handleCall, type PeerCallHandler, peerCall } from '../../host/net/rpc/call.ts'
import { firstResponse, itemFrom, liveServers } from '../../host/net/rpc/collect.ts'
import type { EffectiveSetting } from '../sealed-settings/api.ts'
import { SealedSetting } from '../sealed-settings/sealed-setting.ts'
import { type WebhookSetting, webhookSchema } from './api.ts'
import { receiverHost, type Webhook } from './webhook.ts'

const POLL_INTERVAL_MS = 5_000

/** Asks a server for the webhook with this ID. A server that has another value returns nothing. */
const WEBHOOK_CALL = peerCall({
  about: 'webhook',
  request: z.object({ id: digestSchema }),
  item: webhookSchema,
})

const storedWebhookSchema = z.object({ id: digestSchema, sealed: z.base64() })

const UNREADABLE_SETTING_PROBLEM: HostProblem = {
  code: 'events.untold',
  message: 'cannot send events to the cluster’s webhook, because this server cannot decrypt the setting',
  hint: 'set the webhook again with `muster events webhook set`',
}

export class ClusterWebhook {
  readonly setting: SealedSetting<WebhookSetting>
  readonly peerCall: PeerCallHandler
  readonly #context: FeatureContext
  readonly #machineWebhook: Webhook | null
  readonly #file: string
  readonly #loop: ControllerLoop
  readonly #webhookCache = new WeakMap<WebhookSetting, Webhook>()
  /** An agent's copy. It stays in use until the agent has fetched a newer one. */
  #fetchedCopy: { readonly id: Digest; readonly value: WebhookSetting } | null = null

  constructor(context: FeatureContext) {
    const { config, origin, log } = context
    this.setting = new SealedSetting('webhook', webhookSchema, context)
    this.peerCall = handleCall(WEBHOOK_CALL, ({ id }) => {
      const value = this.setting.value()
      return value !== null && id === this.setting.id() ? [value] : []
    })

    this.#context = context
    this.#machineWebhook = config.events && { ...config.events, origin }
    this.#file = join(config.stateDirectory, 'webhook.json')

    const stored = readJsonFile(this.#file, storedWebhookSchema)
    const value = stored && this.setting.open({ id: stored.id, sealed: Buffer.from(stored.sealed, 'base64') })
    if (stored !== null && value !== null) this.#fetchedCopy = { id: stored.id, value }

    this.#loop = new ControllerLoop({
      isCoalesced: true,
      reconcile: (signal) => this.#updateFetchedCopy(signal).then(() => POLL_INTERVAL_MS),
      onError(error) {
        log('warn', 'event.webhook-not-stored', { message: errorText(error) })
        return POLL_INTERVAL_MS
      },
    })
  }

  /** Returns the machine's own webhook, or otherwise the cluster's. The object stays the same until the webhook changes. */
  current(): Webhook | null {
    const value = this.#clusterSetting()
    return this.#machineWebhook ?? (value && this.webhookOf(value))
  }

  webhookOf(value: WebhookSetting): Webhook {
    const { url, key, format } = value
    const webhook = this.#webhookCache.get(value) ?? {
      url: new Secret(url),
      key: key === null ? null : { current: new Secret(key) },
      format,
      origin: this.#context.origin,
    }
    this.#webhookCache.set(value, webhook)
    return webhook
  }

  effectiveSetting(): EffectiveSetting {
    const webhook = this.current()
    if (webhook === null) return { source: 'none', value: null }
    return {
      source: webhook === this.#machineWebhook ? 'machine' : 'cluster',
      value: summarizeWebhook(webhook),
    }
  }

  problems(): HostProblem[] {
    return this.#machineWebhook === null && this.setting.isUnreadable() ? [UNREADABLE_SETTING_PROBLEM] : []
  }

  secrets(): string[] {
    const value = this.#clusterSetting()
    return value === null ? [] : [value.url, value.key ?? []].flat()
  }

  stop(): Promise<void> {
    return this.#loop.stop()
  }

  #clusterSetting(): WebhookSetting | null {
    if (this.setting.id() === null) return null
    return this.setting.value() ?? this.#fetchedCopy?.value ?? null
  }

  async #updateFetchedCopy(signal: AbortSignal): Promise<void> {
    const { driver, self, ask, members } = this.#context
    const plan = driver.plan()
    if (plan === null) return

    const id = this.setting.id()
    const member = memberOf(plan, self)
    if (id === null || member === undefined || isServer(plan, self) || this.#machineWebhook !== null) {
      if (this.#fetchedCopy !== null) await rm(this.#file, { force: true })
      this.#fetchedCopy = null
      return
    }

    if (id === this.#fetchedCopy?.id) return
    const value = await firstResponse(liveServers(members(), {}), (server) =>
      itemFrom(ask, server, WEBHOOK_CALL, { id }, signal),
    )
    if (value === null) return

    const sealed = Buffer.from(this.setting.seal(value, id, member.sealKey)).toString('base64')
    await writeDurably(this.#file, JSON.stringify({ id, sealed }), 0o600)
    this.#fetchedCopy = { id, value }
  }
}

export const summarizeWebhook = (webhook: Webhook) => ({
  host: receiverHost(webhook),
  format: webhook.format,
})
