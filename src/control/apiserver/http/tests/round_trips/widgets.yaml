# A CRD with the schema features that affect how a custom resource is stored, merged or encoded.
metadata: {name: widgets.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: widgets, kind: Widget}
  versions:
    - name: v1
      served: true
      storage: true
      subresources: {status: {}}
      schema: &schema
        openAPIV3Schema:
          type: object
          properties:
            spec: &fields
              type: object
              properties:
                text: {type: string}
                count: {type: integer}
                ratio: {type: number}
                flag: {type: boolean}
                port: {x-kubernetes-int-or-string: true}
                bytes: {type: string, format: byte, enum: ["", "/wA="]}
                time: {type: string, format: date-time, enum: ["2026-01-02T03:04:05.5+01:00"]}
                defaulted: {type: string, default: a}
                nullable: {type: string, nullable: true}
                nullableWithDefault: {type: integer, nullable: true, default: 1}
                empty: {type: object}
                nested: {type: object, default: {}, properties: {inner: {type: number, default: 0.5}}}
                labels: {type: object, additionalProperties: {type: string}}
                lists: {type: object, additionalProperties: {type: array, items: {type: number}}}
                atomic: {type: object, x-kubernetes-map-type: atomic, properties: {a: {type: string}, b: {type: boolean}}}
                matrix: {type: array, items: {type: array, items: {type: integer, nullable: true}}}
                set: {type: array, x-kubernetes-list-type: set, items: {type: string}}
                numbers: {type: array, x-kubernetes-list-type: set, items: {type: number}}
                ports:
                  type: array
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [name, protocol]
                  items:
                    type: object
                    required: [name]
                    properties: {name: {type: string}, protocol: {type: string, default: TCP}, weight: {type: number}}
                anything: {x-kubernetes-preserve-unknown-fields: true}
                open: {type: object, x-kubernetes-preserve-unknown-fields: true, properties: {known: {type: integer}}}
                embedded:
                  type: object
                  x-kubernetes-embedded-resource: true
                  x-kubernetes-preserve-unknown-fields: true
                  required: [apiVersion, kind]
                  properties: {apiVersion: {type: string, enum: [v1]}, kind: {type: string, enum: [Part]}}
            status: *fields
    - {name: v2, served: true, storage: false, subresources: {status: {}}, schema: *schema}
