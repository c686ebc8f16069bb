/** Runs `muster dashboard` for a test, with an HTTP client that keeps its cookie like a browser. */
import { eventually } from '../eventually.ts'
import { type CliRunOptions, type CommandResult, run, Screen } from './run.ts'

export interface ServedDashboard {
  /** Returns the last printed URL, including its secret. */
  address(): string
  stop(): Promise<CommandResult>
}

export async function serveDashboard(
  argv: readonly string[],
  type: (argv: readonly string[], runOptions: CliRunOptions) => Promise<CommandResult> = run,
): Promise<ServedDashboard> {
  const end = new AbortController()
  const [stdout, stderr] = [new Screen(), new Screen()]
  const running = type(['dashboard', ...argv], { stdout, stderr, leaving: end.signal })
  const address = (): string => {
    const found = `${stdout.text}${stderr.text}`.match(/http:\S+/g)?.at(-1)
    if (found === undefined) throw new Error(`no address in ${stdout.text}${stderr.text}`)
    return found
  }
  await eventually(address)
  return {
    address,
    stop() {
      end.abort()
      return running
    },
  }
}

export interface Visitor {
  readonly home: string
  readonly cookie: string
  get(path: string): Promise<Response>
  /** Fills in a page's form, and returns a function that submits it. */
  fill(path: string, words?: Readonly<Record<string, string>>): Promise<() => Promise<Response>>
  /** Fills in a page's form, and submits it once. */
  send(path: string, words?: Readonly<Record<string, string>>): Promise<Response>
  read(path: string): Promise<string>
}

export const visibleText = (page: string): string =>
  page
    .replace(/^[\s\S]*<main>/, '')
    .replaceAll(/<\/?code>/g, '`')
    .replaceAll(/<[^>]+>/g, ' ')
    .replaceAll(/\s+/g, ' ')
    .trim()

export async function visit(address: string): Promise<Visitor> {
  const { origin } = new URL(address)
  const opened = await fetch(address)
  const cookie = opened.headers.get('set-cookie')?.split(';')[0] ?? ''
  const home = /url=([^"]+)/.exec(await opened.text())?.[1] ?? ''
  const get = (path: string) => fetch(new URL(path, origin), { headers: { cookie } })
  const fill: Visitor['fill'] = async (path, words = {}) => {
    const form = await (await get(path)).text()
    const body = new URLSearchParams(words)
    for (const [, name = '', value = ''] of form.matchAll(/type="hidden" name="([^"]*)" value="([^"]*)"/g))
      body.set(name, value)
    return () => fetch(new URL(path, origin), { method: 'POST', headers: { cookie, origin }, body })
  }
  return {
    home,
    cookie,
    get,
    fill,
    send: async (path, words) => (await fill(path, words))(),
    read: async (path) => visibleText(await (await get(path)).text()),
  }
}
