/** Builds a Content-Security-Policy that blocks resources from other origins and forbids framing the dashboard. */
export const contentSecurityPolicy = (formAction: 'none' | 'self'): string =>
  [
    "default-src 'none'",
    "style-src 'self'",
    "script-src 'self'",
    "connect-src 'self'",
    'img-src data:',
    "base-uri 'none'",
    `form-action '${formAction}'`,
    "frame-ancestors 'none'",
  ].join('; ')
