/** The values of the label `app.kubernetes.io/name` by which muster recognises an Ingress controller. */
export const INGRESS_CONTROLLER_NAMES: readonly string[] = [
  'traefik',
  'ingress-nginx',
  'nginx-ingress',
  'haproxy-ingress',
  'kubernetes-ingress',
]
