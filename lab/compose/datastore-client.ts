/** Reads and writes test keys in etcd or k3s, with small scripts that run inside the containers. */
import type { Project } from './containers.ts'

/** Writes a key from the first container and reads it from the second. Each connects to the other's mesh address. */
export type DatastoreCheck = (project: Project, first: string, second: string) => Promise<boolean>

const addressOf = async (project: Project, container: string): Promise<string> =>
  (await project.status(container)).self.address ?? ''

/** Calls etcd with the credentials that muster created in the container. */
const ASK_ETCD = `
const { readFileSync } = require('node:fs')
const { request } = require('node:https')
const [url, body] = process.argv.slice(1)
const [ca, client] = ['ca', 'client'].map((name) => readFileSync('/run/muster.run/etcd/' + name + '.pem'))
const call = request(url, { method: 'POST', ca, cert: client, key: client, timeout: 5000 }, (answer) => {
  answer.pipe(process.stdout)
  process.exitCode = answer.statusCode === 200 ? 0 : 1
})
call.on('timeout', () => call.destroy(new Error('no answer')))
call.end(body)
`

export const throughEtcd: DatastoreCheck = async (project, first, second) => {
  const base64 = (text: string): string => Buffer.from(text).toString('base64')
  const [key, value] = [base64('through'), base64('the mesh')]
  const ask = async (container: string, peer: string, verb: string, body: object): Promise<string> => {
    const url = `https://${await addressOf(project, peer)}:2379/v3/kv/${verb}`
    return project.docker('exec', container, 'node', '-e', ASK_ETCD, url, JSON.stringify(body))
  }
  await ask(first, second, 'put', { key, value })
  return (await ask(second, first, 'range', { key })).includes(value)
}

/** Calls Kubernetes with the admin kubeconfig in the container. */
const ASK_K3S = `
const { readFileSync } = require('node:fs')
const { request } = require('node:https')
const [method, url, body = ''] = process.argv.slice(1)
const text = readFileSync('/etc/rancher/k3s/k3s.yaml', 'utf8')
const [ca, cert, key] = ['certificate-authority', 'client-certificate', 'client-key'].map((name) =>
  Buffer.from(new RegExp(name + '-data: (\\\\S+)').exec(text)[1], 'base64'))
const headers = { 'content-type': 'application/json' }
const call = request(url, { method, ca, cert, key, headers, timeout: 5000 }, (answer) => {
  answer.pipe(process.stdout)
  process.exitCode = answer.statusCode < 300 ? 0 : 1
})
call.on('timeout', () => call.destroy(new Error('no answer')))
call.end(body)
`

export const throughK3s: DatastoreCheck = async (project, first, second) => {
  const ask = async (container: string, peer: string, method: string, more: readonly string[]) => {
    const [name = '', ...body] = more
    const url = `https://${await addressOf(project, peer)}:6443/api/v1/namespaces/default/configmaps${name}`
    return project.docker('exec', container, 'node', '-e', ASK_K3S, method, url, ...body)
  }
  const data = { value: 'the mesh' }
  const body = { kind: 'ConfigMap', apiVersion: 'v1', metadata: { name: 'through' }, data }
  await ask(first, second, 'POST', ['', JSON.stringify(body)])
  return (await ask(second, first, 'GET', ['/through'])).includes(data.value)
}
