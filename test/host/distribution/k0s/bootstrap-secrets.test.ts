import { expect, it } from 'vitest'
import { ensureBootstrapSecrets } from '../../../../src/host/distribution/k0s/bootstrap-secrets.ts'
import {
  BOOTSTRAP_LABEL,
  bootstrapSecret,
  bootstrapToken,
} from '../../../../src/host/distribution/k0s/tokens.ts'
import { answering, apiServer, problem } from '../faults.ts'
import { k3sOrder } from '../k3s/fixtures.ts'

const SECRETS = '/api/v1/namespaces/kube-system/secrets'
const secret = new Uint8Array(32).fill(7)
const order = { ...k3sOrder({ secret }), kind: 'k0s' } as const

it('muster repairs an edited join token, deletes an old one, and accepts one that another server has just created', async () => {
  const edited = { ...bootstrapSecret('server', bootstrapToken('server', secret, order.made)), data: {} }
  const old = { metadata: { name: 'old', labels: { [BOOTSTRAP_LABEL]: 'worker' } } }
  const routes = {
    [`GET ${SECRETS}`]: { items: [edited, old, { metadata: { name: 'of-a-user' } }] },
    [`PUT ${SECRETS}/${edited.metadata.name}`]: 200,
    [`POST ${SECRETS}`]: 409,
    [`DELETE ${SECRETS}/old`]: 200,
  }
  const { api, requests } = await apiServer(answering(routes))
  await ensureBootstrapSecrets(order, api)
  expect(requests).toEqual(Object.keys(routes))
})

it('muster keeps the old join tokens and reports a problem if the new ones cannot be created', async () => {
  const old = { metadata: { name: 'old', labels: { [BOOTSTRAP_LABEL]: 'worker' } } }
  const routes = { [`GET ${SECRETS}`]: { items: [old] }, [`POST ${SECRETS}`]: 503 }
  const { api, requests } = await apiServer(answering(routes))
  await expect(ensureBootstrapSecrets(order, api)).rejects.toMatchObject(problem('k0s.not-invited', '503'))
  expect(requests).toEqual(Object.keys(routes))
})
