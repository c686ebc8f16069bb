/** Parses the flags of k0s commands (pkg/config/cli.go), and rejects unknown flags with cobra's error messages. */
import { Fatal } from '../kubernetes/log.ts'

const words = (text: string): string[] => text.trim().split(/\s+/)

const COMMON = words('data-dir status-socket')
const WORKER = words(`cri-socket kubelet-root-dir profile token-file logging labels taints kubelet-extra-args
  iptables-mode`)
const CONTROLLER =
  words(`config disable-components k0s-cloud-provider-update-frequency k0s-cloud-provider-port
  kube-controller-manager-extra-args feature-gates api-server-stop-timeout`)

const VALUES = {
  controller: [...COMMON, ...WORKER, ...CONTROLLER],
  worker: [...COMMON, ...WORKER],
  status: [...COMMON, 'out'],
  backup: [...COMMON, 'config', 'save-path'],
  restore: [...COMMON, 'config-out'],
  reset: [...COMMON, 'config', 'kubelet-root-dir', 'cri-socket'],
  'token create': [...COMMON, 'config', 'expiry', 'role'],
  'etcd member-list': [...COMMON, 'config'],
  'etcd leave': [...COMMON, 'config', 'peer-address'],
  'kubeconfig admin': [...COMMON, 'config'],
} as const
export type K0sCommand = keyof typeof VALUES

const BOOLEANS = words(`debug verbose enable-worker single no-taints enable-k0s-cloud-provider
  enable-dynamic-config enable-metrics-scraper init-only enable-cloud-provider ignore-pre-flight-checks wait`)
const LETTERS: Readonly<Record<string, string>> = {
  c: 'config',
  l: 'logging',
  o: 'out',
  d: 'debug',
  v: 'verbose',
}

export class K0sFlags {
  readonly #values: ReadonlyMap<string, string>
  /** Positional arguments. */
  readonly rest: readonly string[]

  private constructor(values: ReadonlyMap<string, string>, rest: readonly string[]) {
    this.#values = values
    this.rest = rest
  }

  static of(command: K0sCommand, args: readonly string[]): K0sFlags {
    const values = new Map<string, string>()
    const rest: string[] = []
    const left = [...args]
    for (let word = left.shift(); word !== undefined; word = left.shift()) {
      if (!word.startsWith('-')) {
        rest.push(word)
        continue
      }
      const [, given = '', inline] = /^--?([^=]*)(?:=([\s\S]*))?$/.exec(word) ?? []
      const name = word.startsWith('--') ? given : (LETTERS[given] ?? given)
      const takes: readonly string[] = VALUES[command]
      if (BOOLEANS.includes(name)) values.set(name, inline ?? 'true')
      else if (takes.includes(name)) {
        const value = inline ?? left.shift()
        if (value === undefined) throw new Fatal(`flag needs an argument: --${name}`)
        values.set(name, value)
      } else throw new Fatal(`unknown flag: --${name}`)
    }
    return new K0sFlags(values, rest)
  }

  text(name: string, otherwise = ''): string {
    return this.#values.get(name) ?? otherwise
  }

  is(name: string): boolean {
    return this.text(name) === 'true'
  }
}
