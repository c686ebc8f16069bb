/** Settings of a controller or worker, from its command line and k0s.yaml. */
import { existsSync, readFileSync } from 'node:fs'
import { hostname, networkInterfaces } from 'node:os'
import { join, resolve } from 'node:path'
import { parse } from 'yaml'
import * as z from 'zod'
import { Fatal } from '../kubernetes/log.ts'
import type { K0sFlags } from './command-line.ts'

/** Paths, as in pkg/config/cfgvars.go. */
export interface Vars {
  readonly data: string
  readonly pki: string
  readonly etcdPki: string
  readonly etcd: string
  readonly kubelet: string
  readonly kubeletConfig: string
  readonly adminConfig: string
  readonly socket: string
}

export function varsOf(flags: K0sFlags): Vars {
  const data = resolve(flags.text('data-dir', '/var/lib/k0s'))
  const pki = join(data, 'pki')
  return {
    data,
    pki,
    etcdPki: join(pki, 'etcd'),
    etcd: join(data, 'etcd'),
    kubelet: flags.text('kubelet-root-dir', join(data, 'kubelet')),
    kubeletConfig: join(data, 'kubelet.conf'),
    adminConfig: join(pki, 'admin.conf'),
    socket: flags.text('status-socket', '/run/k0s/status.sock'),
  }
}

const Config = z.object({
  spec: z
    .object({
      api: z
        .object({
          address: z.string().optional(),
          port: z.number().default(6443),
          k0sApiPort: z.number().default(9443),
          sans: z.array(z.string()).default([]),
          extraArgs: z.record(z.string(), z.string()).default({}),
        })
        .prefault({}),
      storage: z
        .object({
          type: z.enum(['etcd', 'kine']).default('etcd'),
          etcd: z
            .object({
              peerAddress: z.string().optional(),
              extraArgs: z.record(z.string(), z.string()).default({}),
            })
            .prefault({}),
        })
        .prefault({}),
      network: z
        .object({
          nodeLocalLoadBalancing: z
            .object({
              enabled: z.boolean().default(false),
              type: z.enum(['EnvoyProxy', 'Traefik']).optional(),
            })
            .prefault({}),
        })
        .prefault({}),
    })
    .prefault({}),
})

export interface NodeConfig {
  readonly address: string
  readonly bindAddress: string
  readonly port: number
  readonly joinPort: number
  readonly sans: readonly string[]
  readonly peerAddress: string
  readonly etcdArguments: Readonly<Record<string, string>>
  readonly isBalanced: boolean
}

export const configPath = (flags: K0sFlags): string => flags.text('config', '/etc/k0s/k0s.yaml')

export const nodeConfig = (flags: K0sFlags): NodeConfig => configIn(configPath(flags))

export function configIn(path: string): NodeConfig {
  const given: unknown = existsSync(path) ? parse(readFileSync(path, 'utf8')) : {}
  const parsed = Config.safeParse(given ?? {})
  if (!parsed.success) throw new Fatal(`failed to load node config: ${z.prettifyError(parsed.error)}`)
  const { api, storage, network } = parsed.data.spec
  if (storage.type !== 'etcd') throw new Fatal('fake: it knows no storage but etcd')
  const address = api.address ?? ownAddress()
  return {
    address,
    bindAddress: api.extraArgs['bind-address'] ?? '0.0.0.0',
    port: api.port,
    joinPort: api.k0sApiPort,
    sans: api.sans,
    peerAddress: storage.etcd.peerAddress ?? ownAddress(),
    etcdArguments: storage.etcd.extraArgs,
    isBalanced: network.nodeLocalLoadBalancing.enabled,
  }
}

export interface K0sNodeSettings {
  readonly name: string
  readonly address: string
  readonly labels: readonly string[]
  readonly taints: readonly string[]
}

/** Reads the node settings from the kubelet flags (cmd/worker, GetNodeName). */
export function nodeSettings(flags: K0sFlags): K0sNodeSettings {
  const kubelet = new Map(
    flags
      .text('kubelet-extra-args')
      .split(/\s+/)
      .flatMap((word) => {
        const [, name, value] = /^--([^=]+)=(.*)$/.exec(word) ?? []
        return name === undefined || value === undefined ? [] : [[name, value] as const]
      }),
  )
  const list = (name: string): string[] => flags.text(name).split(',').filter(Boolean)
  return {
    name: (kubelet.get('hostname-override') ?? hostname()).toLowerCase(),
    address: kubelet.get('node-ip') ?? ownAddress(),
    labels: list('labels'),
    taints: list('taints'),
  }
}

/** Reads the join token from the argument, the token file or K0S_TOKEN, like cmd/internal/tokendata.go in k0s. */
export function tokenData(flags: K0sFlags): string {
  const file = flags.text('token-file')
  const sources = [flags.rest[0] ?? '', file, process.env.K0S_TOKEN ?? ''].filter((source) => source !== '')
  if (sources.length > 1) throw new Fatal('you can only pass one token source')
  if (file === '') return sources[0] ?? ''
  const problem = !existsSync(file) ? 'not found' : readFileSync(file, 'utf8') === '' ? 'is empty' : null
  if (problem !== null)
    throw new Fatal(`token file "${file}" ${problem}: obtain a new token via "k0s token create ..."`)
  return readFileSync(file, 'utf8')
}

function ownAddress(): string {
  const all = Object.values(networkInterfaces()).flatMap((list) => list ?? [])
  return all.find(({ family, internal }) => family === 'IPv4' && !internal)?.address ?? '127.0.0.1'
}
