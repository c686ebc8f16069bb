import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, describe, expect, it } from 'vitest'
import { parse } from 'yaml'
import { withoutKubelet } from '../../../lab/k3s/without-kubelet.ts'
import { configuration } from '../../../lab/machines/configuration.ts'
import { makeFiles, read, TOKEN } from '../../config/config-files.ts'

const DIRECTORY = join(import.meta.dirname, '../../../lab/compose')
const TOKEN_FILE = 'token_file: /run/secrets/token'
const files = makeFiles()
afterAll(() => files.remove())

describe('the Docker Compose lab’s muster configuration', () => {
  it.each(readdirSync(DIRECTORY).filter((name) => name.endsWith('.yaml')))(
    'in the file %s loads without errors',
    (name) => {
      const text = readFileSync(join(DIRECTORY, name), 'utf8')
      expect(text).toContain(TOKEN_FILE)
      const path = files.write(name, text.replace(TOKEN_FILE, `token: ${TOKEN}`))
      expect(read([path]).settings.cluster.distribution).toBe(/kind: (\w+)/.exec(text)?.[1])
    },
  )

  it('for k3s servers without a kubelet is valid', () => {
    const settings = { bin: '/usr/local/bin/k3s', ...withoutKubelet('/usr/local/bin/k3s').settings }
    const text = configuration({ token: TOKEN, distribution: 'k3s', settings })
    expect(read([files.write('lab.yaml', text)]).settings.cluster.k3s?.flannel).toBe('none')
  })
})

describe('compose.yaml', () => {
  const text = readFileSync(join(DIRECTORY, '../../compose.yaml'), 'utf8')
  const services: Record<string, { deploy?: { replicas: number }; ports?: string[] }> = parse(text, {
    merge: true,
  }).services

  it('defines five machine services with the same settings apart from their names and volumes', () => {
    const machines = Object.entries(services)
      .filter(([name]) => name !== 'laptop')
      .map(([name, { deploy: _, ...rest }]) => JSON.stringify(rest).replaceAll(name, 'NAME'))
    expect(machines).toHaveLength(5)
    expect(new Set(machines).size).toBe(1)
  })

  it('starts only the services node-1, node-2, node-3 and laptop by default', () => {
    const started = Object.keys(services).filter((name) => services[name]?.deploy?.replicas !== 0)
    expect(started).toEqual(['node-1', 'node-2', 'node-3', 'laptop'])
  })

  it('publishes its ports on localhost only', () => {
    const ports = Object.values(services).flatMap(({ ports = [] }) => ports)
    expect(ports.map((port) => port.split(':')[0])).toEqual(Array(3).fill('127.0.0.1'))
  })
})
